package worker

import (
	"fmt"
	"net"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
	"github.com/dptune/dpt/model/t5"
)

// instantBackbone has the shapes of a model, and returns noise as its gradients.
type instantBackbone struct {
	Backbone // The methods that are left to this nil interface are not called.
	base     adapter.Base
	noise    []float32
	calls    int
}

func (b *instantBackbone) Base() adapter.Base { return b.base }

func (b *instantBackbone) LossGrads(w adapter.Weights, microBatches [][]model.Pair) (
	results []model.Result, grads [][]float32, _ error,
) {
	for range microBatches {
		b.calls++
		results = append(results, model.Result{Loss: 1, Tokens: 1})
		grads = append(grads, slices.Clone(b.noise[b.calls*12345%(1<<20):][:w.Prefix.Size()]))
	}
	return results, grads, nil
}

// BenchmarkHost measures the work of a step of per-layer DPT on T5-Large apart from its passes.
func BenchmarkHost(b *testing.B) {
	config, err := t5.Shape("t5-large")
	require.NoError(b, err)
	backbone := &instantBackbone{base: config.Info().Base, noise: make([]float32, 1<<22)}
	gauss.New(1, "noise").Fill(backbone.noise, 1e-3)

	for _, microBatches := range []int{1, 4, 16} {
		b.Run(fmt.Sprint(microBatches, " micro-batches"), func(b *testing.B) {
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			require.NoError(b, err)
			node, err := allreduce.NewNode(allreduce.Config{Listener: listener})
			require.NoError(b, err)
			defer node.Close()
			members := []allreduce.Member{{ID: "worker", Addr: node.Addr()}}
			group, err := node.Join(b.Context(), "job", 1, 0, members, allreduce.AlgorithmRing)
			require.NoError(b, err)

			t, err := newTrainer(&worker{backbone: backbone}, &coordpb.Welcome{
				StepTimeoutMs: time.Hour.Milliseconds(),
				Train: &coordpb.TrainSpec{
					Adapter: []byte(`{"method": "dpt", "d_model": 1024, "prompt_length": 32, "bottleneck": 16,
						"prompt_layers": "all"}`),
					Optimizer:       []byte(`{"optimizer": "muon", "lr": 0.3, "adam_beta1": 0.9}`),
					TotalSteps:      1 << 30,
					RoundsGradients: true,
				},
			})
			require.NoError(b, err)
			t.state = *optim.NewState(slices.Clone(backbone.noise[:t.adapter.Size()]), t.muonParams())

			for b.Loop() {
				plan := &coordpb.Plan{Step: t.state.Step + 1, MicroBatches: int32(microBatches)}
				step := newGradientStep(t, stepIO{}, plan)
				contributions, err := step.compute(b.Context(), make([][]model.Pair, microBatches), false)
				require.NoError(b, err)
				for _, c := range contributions {
					require.NoError(b, step.add(nil, c))
				}
				require.NoError(b, step.reduce(b.Context(), group))
				require.NoError(b, step.update(new(coordpb.Report)))
			}
		})
	}
}
