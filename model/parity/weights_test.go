package parity_test

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/nn"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/t5"
)

// trainer opens a model of testdata to train its weights, and its batch.
func trainer(t *testing.T, name string) (nn.Trainer, []float32, []nn.Parameter, []nn.Pair) {
	t.Helper()
	m, err := checkpoint.OpenModel(filepath.Join("testdata", name))
	require.NoError(t, err)
	defer m.Close()

	cfg, err := t5.ParseConfig(m.Config())
	require.NoError(t, err)
	weights, err := cfg.ReadAll(m)
	require.NoError(t, err)
	eng, err := model.OpenEngine(model.Options{Device: device, DType: "f32"})
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, eng.Close())
	})

	tr, err := cfg.NewTrainer(eng, cfg.Layout(m), weights)
	require.NoError(t, err)
	var batch struct {
		Pairs []struct{ Source, Target []int32 }
	}
	data, err := os.ReadFile(filepath.Join("testdata", name, "batch.json"))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, &batch))

	var pairs []nn.Pair
	for _, p := range batch.Pairs {
		pairs = append(pairs, nn.Pair{Source: p.Source, Target: p.Target})
	}
	return tr, weights, cfg.Layout(m), pairs
}

// step returns the mean token loss and sets grad to its gradient.
func step(t *testing.T, tr nn.Trainer, pairs []nn.Pair, grad []float32) float64 {
	t.Helper()
	losses := make([]float64, len(pairs))
	require.NoError(t, tr.LossGrad(pairs, losses, grad))
	var loss float64
	tokens := 0

	for i, p := range pairs {
		loss += losses[i]
		tokens += len(p.Target)
	}

	for i := range grad {
		grad[i] /= float32(tokens)
	}
	return loss / float64(tokens)
}

// TestWeightGradients: the gradient with respect to every weight is PyTorch's.
func TestWeightGradients(t *testing.T) {
	for _, name := range tiny {
		t.Run(name, func(t *testing.T) {
			tr, weights, params, pairs := trainer(t, name)
			grad := make([]float32, len(weights))
			step(t, tr, pairs, grad)
			want := tensors(t, filepath.Join(name, "weights.safetensors"))
			for _, p := range params {
				got := grad[p.Offset : p.Offset+p.Size()]
				within(t, p.Name, relativeNorm(got, want(p.Name, p.Shape...)), gradientBound)
			}
		})
	}
}

// TestFineTuning compares five steps of clipped AdamW on all weights with PyTorch.
func TestFineTuning(t *testing.T) {
	for _, name := range tiny {
		t.Run(name, func(t *testing.T) {
			var want struct {
				LR          float64 `json:"lr"`
				WeightDecay float64 `json:"weight_decay"`
				MaxNorm     float64 `json:"max_norm"`
				Steps       []struct {
					Loss float64
					Norm float64 `json:"grad_norm"`
				}
			}

			readJSON(t, filepath.Join(name, "weights.json"), &want)
			tr, weights, _, pairs := trainer(t, name)
			s := optim.NewState(weights, 0)
			grad := make([]float32, len(weights))
			for _, w := range want.Steps {
				loss := step(t, tr, pairs, grad)
				norm := optim.ClipGlobalNorm(grad, want.MaxNorm)
				_, err := optim.NewAdamW(want.LR, want.WeightDecay).Update(s, grad, 1)
				require.NoError(t, err)
				require.NoError(t, tr.Set(s.Params))
				within(t, "loss", relative(loss, w.Loss), trajectoryBound)
				within(t, "gradient norm", relative(norm, w.Norm), trajectoryBound)
			}
		})
	}
}
