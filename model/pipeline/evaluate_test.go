package pipeline

import (
	"fmt"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/engine"
)

// encoderCounter counts the passes of the encoder.
type encoderCounter struct {
	engine.Trainer
	passes *int
}

func (e encoderCounter) Part(name string) {
	if name == "encoder forward" {
		*e.passes++
	}
}

// evaluateAndPredict evaluates three rows in one pass of the encoder, and then predicts them.
func evaluateAndPredict(t *testing.T, cfg Config, labels []dataset.Label) (Evaluation, []Prediction) {
	t.Helper()
	task, err := dataset.NewTask(dataset.TaskConfig{Name: "t", Source: "{x}", Answer: "y", Labels: labels})
	require.NoError(t, err)
	var rows []byte
	for i := range 3 {
		rows = fmt.Appendf(rows, `{"x": "row %d", "y": "label %[1]d"}`+"\n", i)
	}
	split, err := dataset.Load(fstest.MapFS{"val.jsonl": {Data: rows}}, task, "val", dataset.DPT)
	require.NoError(t, err)

	passes := 0
	cfg.Options.Wrap = func(e engine.Engine) engine.Engine { return encoderCounter{e.(engine.Trainer), &passes} }
	cfg.MaxTargetLength = 10
	cfg.Schema, err = NewSchema(task, dataset.DPT)
	require.NoError(t, err)
	p := open(t, cfg)

	passes = 0
	result, err := p.EvaluateWithProbabilities(t.Context(), split)
	require.NoError(t, err)
	assert.Equal(t, 1, passes)

	plain, err := p.Evaluate(t.Context(), split)
	require.NoError(t, err)
	assert.Equal(t, plain.Outputs, result.Outputs)
	assert.Equal(t, plain.Loss, result.Loss)

	var inputs []*Input
	for i := range split.Eval {
		in, err := p.Row(map[string]string{"x": fmt.Sprint("row ", i)})
		require.NoError(t, err)
		inputs = append(inputs, in)
	}
	predictions, err := p.Predict(t.Context(), inputs...)
	require.NoError(t, err)
	return result, predictions
}

func TestEvaluationFindsProbabilitiesInOnePass(t *testing.T) {
	var labels []dataset.Label
	for i := range 7 { // With so many, an evaluation alone would skip some.
		labels = append(labels, dataset.Label{Data: fmt.Sprint("label ", i)})
	}
	result, predictions := evaluateAndPredict(t, Config{}, labels)
	for i, p := range predictions {
		assert.Equal(t, p.Label, result.Outputs[i])
		assert.Equal(t, p.Probability(), result.Probabilities[i])
	}
}

func TestEvaluationSearchesInOnePass(t *testing.T) {
	greedy, _ := evaluateAndPredict(t, Config{}, nil)
	for name, generation := range map[string]GenerationConfig{
		"beams":    {NumBeams: new(3)},
		"sampling": {DoSample: new(true), Seed: new(uint64(1))},
	} {
		result, predictions := evaluateAndPredict(t, Config{Generation: generation}, nil)
		assert.Equal(t, greedy.Loss, result.Loss, name)
		assert.Nil(t, result.Probabilities, name)
		for i, p := range predictions {
			assert.Equal(t, p.Text, result.Outputs[i], name)
		}
	}
}
