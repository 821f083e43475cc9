package worker

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/optim"
)

const noiseDim = 48

// noiseBackbone has an encoder with one attention sublayer and a decoder with two. The first token
// of a micro-batch determines its gradient.
type noiseBackbone struct{ Backbone }

func (noiseBackbone) Base() adapter.Base {
	sublayers := []adapter.Attention{{Name: "e"}, {Name: "d1", Decoder: true}, {Name: "d2", Decoder: true}}
	return adapter.Base{Dim: noiseDim, Attention: sublayers, Generates: true}
}

func (noiseBackbone) LossGrads(w adapter.Weights, microBatches [][]model.Pair) (
	results []model.Result, grads [][]float32, _ error,
) {
	for _, pairs := range microBatches {
		token := pairs[0].Source[0]
		grad := make([]float32, w.Prefix.Size())
		gauss.New(uint64(token), "gradient").Fill(grad, 1)
		results = append(results, model.Result{Loss: float64(token), Tokens: 1})
		grads = append(grads, grad)
	}
	return results, grads, nil
}

// stagedNoise is a noiseBackbone that returns the decoder's gradients early.
type stagedNoise struct {
	noiseBackbone
	encoderBackward func() error
}

func (b stagedNoise) StagedLossGrads(w adapter.Weights, microBatches [][]model.Pair, afterDecoder model.StageFunc) (
	[]model.Result, [][]float32, error,
) {
	results, grads, _ := b.LossGrads(w, microBatches)
	var partial [][]float32
	for _, grad := range grads {
		garbage := slices.Repeat([]float32{float32(math.NaN())}, len(grad)/3)
		partial = append(partial, append(garbage, grad[len(garbage):]...))
	}
	afterDecoder(results, partial)
	return results, grads, b.encoderBackward()
}

func newNoiseTrainer(t *testing.T, b Backbone) *trainer {
	tr, err := newTrainer(&worker{backbone: b}, &coordpb.Welcome{
		JobId: "job", StepTimeoutMs: time.Hour.Milliseconds(),
		Train: &coordpb.TrainSpec{
			Adapter: fmt.Appendf(nil, `{"method": "dpt", "d_model": %d, "prompt_length": 16, "bottleneck": 8,
				"prompt_layers": "all"}`, noiseDim),
			Optimizer:  []byte(`{"optimizer": "muon", "lr": 0.3, "adam_beta1": 0.9}`),
			TotalSteps: 100, RoundsGradients: true,
		},
	})
	require.NoError(t, err)
	tr.observe = func(*coordpb.Plan, int64, stepTimes, allreduce.Algorithm) {}

	params := make([]float32, tr.adapter.Size())
	gauss.New(1, "parameters").Fill(params, 1)
	tr.state = *optim.NewState(params, tr.muonParams())
	tr.state.Step = 10 // The rounding is coarsest by now.
	gauss.New(1, "momentum").Fill(tr.state.M, 1)
	return tr
}

// pairOfWorkers runs one step with two micro-batches each, and returns the digests of their states.
// edit may change the plans.
func pairOfWorkers(t *testing.T, backbones func([2]*allreduce.Node) [2]Backbone, edit func(*coordpb.Plan)) (
	digests [2]ids.Digest,
) {
	var nodes [2]*allreduce.Node
	var members []allreduce.Member
	for rank := range nodes {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		nodes[rank], err = allreduce.NewNode(allreduce.Config{Listener: listener})
		require.NoError(t, err)
		defer nodes[rank].Close()
		members = append(members, allreduce.Member{ID: fmt.Sprint("w", rank), Addr: nodes[rank].Addr()})
	}

	var workers sync.WaitGroup
	for rank, b := range backbones(nodes) {
		tr := newNoiseTrainer(t, b)
		p := planOf(1, 2, 3, 4)
		p.Step = tr.state.Step + 1
		p.Shard = p.Shard[2*rank:][:2]
		edit(p)
		workers.Go(func() {
			node := nodes[rank]
			group, err := node.Join(t.Context(), "job", 1, allreduce.Rank(rank), members, allreduce.AlgorithmRing)
			if !assert.NoError(t, err) {
				return
			}
			r, err := tr.step(t.Context(), stepIO{
				group:    func(context.Context) (*allreduce.Group, error) { return group, nil },
				progress: func(int64, int, int) error { return nil },
			}, p)
			if assert.NoError(t, err) {
				digests[rank] = tr.stateDigest()
				assert.Equal(t, 10.0, r.LossSum)
				assert.Equal(t, int64(4), r.Tokens)
			}
		})
	}
	workers.Wait()
	return digests
}

func TestOverlapDoesNotChangeTheState(t *testing.T) {
	unchanged := func(*coordpb.Plan) {}
	succeed := stagedNoise{encoderBackward: func() error { return nil }}
	fail := stagedNoise{encoderBackward: func() error { return errors.New("only a call for one micro-batch succeeds") }}
	both := func(a, b Backbone) func([2]*allreduce.Node) [2]Backbone {
		return func([2]*allreduce.Node) [2]Backbone { return [2]Backbone{a, b} }
	}

	want := pairOfWorkers(t, both(noiseBackbone{}, noiseBackbone{}), unchanged)
	require.Equal(t, want[0], want[1])
	assert.Equal(t, want, pairOfWorkers(t, both(succeed, noiseBackbone{}), unchanged), "one overlaps")
	assert.Equal(t, want, pairOfWorkers(t, both(succeed, succeed), unchanged), "both overlap")
	assert.Equal(t, want, pairOfWorkers(t, both(succeed, fail), unchanged), "a call fails after the decoder")
}

func TestDecodersGradientsTravelDuringTheEncodersPass(t *testing.T) {
	const decoderBytes = 2 * 8 * (noiseDim + 16) / 8 // An element takes at least one bit.
	pairOfWorkers(t, func(nodes [2]*allreduce.Node) (backbones [2]Backbone) {
		for rank, node := range nodes {
			backbones[rank] = stagedNoise{encoderBackward: func() error {
				testutil.Eventually(t, "the peer's gradients", func() bool {
					_, received := node.Traffic()
					return received > decoderBytes
				})
				return nil
			}}
		}
		return backbones
	}, func(*coordpb.Plan) {})
}
