package parity_test

import (
	"os"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/prompt"
)

// trajectory is testdata/trajectory/NAME.json.
type trajectory struct {
	Model           string
	Method          string
	Bottleneck      int
	Task            string
	Split           string
	Template        dataset.Template
	Examples        []struct{ Source, Target string }
	MaxSourceLength int `json:"max_source_length"`
	MaxTargetLength int `json:"max_target_length"`
	LR              float64
	WeightDecay     float64 `json:"weight_decay"`
	Warmup          float64
	MaxNorm         float64 `json:"max_norm"`
	Steps           []struct {
		Examples []int
		Loss     float64
		LR       float64
		GradNorm float64 `json:"grad_norm"`
	}
}

// This test compares 20 steps of each method with PyTorch on synthetic text.
func TestTrajectorySynthetic(t *testing.T) {
	for name, method := range map[string]string{
		"invented":       "dpt",
		"invented-pt":    "pt",
		"invented-respt": "respt",
		"invented-svd":   "svd",
	} {
		t.Run(method, func(t *testing.T) {
			var want trajectory
			readJSON(t, "trajectory/"+name+".json", &want)
			require.Equal(t, want.Method, method)

			pairs := make([]model.Pair, len(want.Examples))
			for i, e := range want.Examples {
				pairs[i] = want.pair(e.Source, e.Target)
			}
			follow(t, name, want, pairs)
		})
	}
}

// TestTrajectoryRTE compares 20 steps with PyTorch on real examples loaded by package dataset.
func TestTrajectoryRTE(t *testing.T) {
	var want trajectory
	readJSON(t, "trajectory/rte.json", &want)
	task, err := dataset.Lookup(want.Task)
	require.NoError(t, err)
	split, err := dataset.Load(os.DirFS(testutil.DataPath(t, "fewglue")), task, want.Split, want.Template)
	require.NoError(t, err)
	pairs := make([]model.Pair, len(split.Train))
	for i, e := range split.Train {
		pairs[i] = want.pair(e.Source, e.Target)
	}
	follow(t, "rte", want, pairs)
}

func (w trajectory) pair(source, target string) model.Pair {
	bytes := tokenizer.NewByteLevel(125)
	return model.Pair{
		Source: tokenizer.EncodeTruncated(bytes, source, w.MaxSourceLength),
		Target: tokenizer.EncodeTruncated(bytes, target, w.MaxTargetLength),
	}
}

// follow trains from the golden's start and compares the first gradient, every step's loss,
// learning rate and gradient norm, and the final state.
func follow(t *testing.T, name string, want trajectory, pairs []model.Pair) {
	t.Helper()
	b := backbone(t, want.Model)
	e := b.Dim()
	given := tensors(t, "trajectory/"+name+".safetensors")
	cfg := prompt.Config{Method: want.Method, Dim: e, Length: length, Bottleneck: want.Bottleneck}
	initial := map[string][]float32{}
	for _, part := range cfg.Tensors() {
		initial[part.Name] = given(part.Name+".initial", part.Shape...)
	}

	state := optim.NewState(parameters(t, cfg, initial), 0)
	graph, err := prompt.NewGraph(cfg)
	require.NoError(t, err)
	adam := optim.NewAdamW(want.LR, want.WeightDecay)
	total := int64(len(want.Steps))
	schedule := optim.Linear{Warmup: optim.WarmupSteps(want.Warmup, total), Total: total}

	var worstLoss, worstNorm float64
	for i, step := range want.Steps {
		chosen := make([]model.Pair, len(step.Examples))
		for j, index := range step.Examples {
			chosen[j] = pairs[index]
		}

		loss, grad, err := meanLoss(b, graph, state.Params, chosen, nil)
		require.NoErrorf(t, err, "step %d", i+1)
		if i == 0 && want.Method != "dpt" { // TestGradient checks those of dpt
			for _, part := range cfg.Tensors() {
				within(t, "first gradient of "+part.Name,
					relativeNorm(grad[part.Offset:part.Offset+part.Size()],
						given(part.Name+".gradient", part.Shape...)), gradientBound)
			}
		}

		norm := optim.ClipGlobalNorm(grad, want.MaxNorm)
		factor := schedule.Factor(int64(i))
		d := factor*adam.LR - step.LR
		require.LessOrEqualf(t, d, 1e-12, "step %d: learning rate %v, want %v", i+1, factor*adam.LR, step.LR)
		require.GreaterOrEqualf(t, d, -1e-12, "step %d: learning rate %v, want %v", i+1, factor*adam.LR, step.LR)

		_, err = adam.Update(state, grad, factor)
		require.NoErrorf(t, err, "step %d", i+1)
		worstLoss = max(worstLoss, relative(loss, step.Loss))
		worstNorm = max(worstNorm, relative(norm, step.GradNorm))
		if i == len(want.Steps)-1 {
			within(t, "loss of the last step", relative(loss, step.Loss), trajectoryBound)
		}
	}

	within(t, "loss of any step", worstLoss, trajectoryBound)
	within(t, "gradient norm of any step", worstNorm, 10*trajectoryBound)
	for _, part := range cfg.Tensors() {
		got := state.Params[part.Offset : part.Offset+part.Size()]
		within(t, "final "+part.Name, relativeNorm(got, given(part.Name+".final", part.Shape...)), trajectoryBound)
	}
}
