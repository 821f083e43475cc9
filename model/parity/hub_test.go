package parity_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/pipeline"
)

// hubGolden is a file written by make_hub_goldens.py.
type hubGolden struct {
	Model        string
	PromptLength int `json:"prompt_length"`
	MaxNewTokens int `json:"max_new_tokens"`
	Gradient     []float32
	Examples     []struct {
		Source, Target, Output string

		SourceIDs []int32 `json:"source_ids"`
		TargetIDs []int32 `json:"target_ids"`
		OutputIDs []int32 `json:"output_ids"`
		Loss      float64
	}
}

// TestPublishedCheckpoints downloads checkpoints from the Hugging Face Hub and compares tokens,
// losses, the prompt gradient and greedy outputs with Transformers in float64.
func TestPublishedCheckpoints(t *testing.T) {
	testutil.Extended(t)
	for _, name := range []string{"t5-small", "flan-t5-small"} {
		t.Run(name, func(t *testing.T) {
			var want hubGolden
			readJSON(t, "hub/"+name+".json", &want)
			checkPublished(t, want)
		})
	}
}

func checkPublished(t *testing.T, want hubGolden) {
	p, err := pipeline.Open(t.Context(), pipeline.Config{
		Model: want.Model, MaxTargetLength: want.MaxNewTokens,
		Options: model.Options{Device: device, DType: "f32"},
	})
	require.NoError(t, err)
	defer p.Close()

	b := p.Backbone()
	pre := p.Preprocessor()
	prompt := adapter.File{Length: want.PromptLength, Dim: b.Dim()}
	for i := range prompt.Length * prompt.Dim {
		prompt.Embeddings = append(prompt.Embeddings, float32(i*37%101-50)/8)
	}

	require.NoError(t, p.SetAdapter("golden", prompt))
	var pairs []model.Pair
	var inputs []*pipeline.Input
	for _, e := range want.Examples {
		pair := model.Pair{Source: pre.Output(e.Source, 0).IDs, Target: pre.Output(e.Target, 0).IDs}
		require.Equalf(t, e.SourceIDs, pair.Source, "%q", e.Source)
		require.Equalf(t, e.TargetIDs, pair.Target, "%q", e.Source)

		pairs = append(pairs, pair)
		inputs = append(inputs, p.Text(e.Source))
	}

	result, grad, err := b.LossGrad(adapter.Weights{Prompt: prompt.Embeddings}, pairs)
	require.NoError(t, err)
	within(t, "gradient", relativeNorm(grad, want.Gradient), gradientBound)
	outputs, _, err := b.Evaluate(adapter.Weights{Prompt: prompt.Embeddings}, pairs, want.MaxNewTokens)
	require.NoError(t, err)
	predictions, err := p.Predict(t.Context(), inputs...)
	require.NoError(t, err)

	for i, e := range want.Examples {
		// Adding 1 makes the tolerance absolute for losses near zero.
		within(t, "loss", relative(1+result.Losses[i], 1+e.Loss), lossBound)
		assert.Equalf(t, e.OutputIDs, outputs[i], "%q", e.Source)
		assert.Equalf(t, e.Output, predictions[i].Text, "%q", e.Source)
	}
}
