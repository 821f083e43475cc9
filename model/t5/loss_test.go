package t5

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

// Combining micro-batches must not change results, for any pass boundaries.
func TestMicroBatchesTogether(t *testing.T) {
	for variant, opt := range variants {
		for _, gated := range []bool{false, true} {
			t.Run(fmt.Sprintf("gated=%v/%s/float32", gated, variant), func(t *testing.T) {
				checkMicroBatches[float32](t, gated, opt)
			})
			t.Run(fmt.Sprintf("gated=%v/%s/float64", gated, variant), func(t *testing.T) {
				checkMicroBatches[float64](t, gated, opt)
			})
		}
	}
}

func checkMicroBatches[F portable.Float](t *testing.T, gated bool, opt Options) {
	cfg := oddConfig(gated)
	m := newModel[F](t, cfg, randomWeights{lmHead: gated}, opt)
	r := rand.New(rand.NewPCG(11, 12))
	for round := range 16 {
		w := adapter.Weights{Prompt: randomParams(1, r.IntN(4)*cfg.DModel)}
		if round%2 == 1 {
			w.Head = &adapter.Head{Weight: randomParams(2, 3*cfg.DModel), Bias: randomParams(3, 3)}
		}

		if round >= 12 {
			w.Prefix = randomPrefix(cfg, 3, round == 12)
			w.Prompt = w.Prompt[:min(len(w.Prompt), round/14*cfg.DModel)]
		} else if round%4 > 1 {
			lora, err := cfg.Info().LoRA(2, 4, []string{adapter.AllLinear}, w.Head == nil)
			require.NoError(t, err)
			w.LoRA = lora.View(randomParams(4, lora.Size()))
		}

		microBatches := randomMicroBatches(r, cfg.VocabSize, w.Head != nil)
		n := len(microBatches)
		elems := 0
		losses := make([][]float64, n)
		wantLosses := make([][]float64, n)
		grads := make([][]float32, n)
		want := make([][]float32, n)
		m.SetMaxElems(0)

		for i, pairs := range microBatches {
			var err error
			losses[i] = make([]float64, len(pairs))
			wantLosses[i] = make([]float64, len(pairs))
			want[i], err = m.gradient(w, pairs, wantLosses[i])
			require.NoError(t, err)
			for _, p := range pairs {
				elems += m.net.Elems(len(w.Prompt)/cfg.DModel, p, nn.Mode{Train: true})
			}
		}

		// Compute all at once, in one pass or in about two or three.
		m.SetMaxElems(cmp.Or(opt.MaxElems, []int{0, elems / 2, elems / 3}[round%3]))
		require.NoError(t, m.LossGrads(w, microBatches, losses, grads))
		assert.Truef(t, slices.EqualFunc(losses, wantLosses, slices.Equal),
			"round %d: got losses %v together, want %v", round, losses, wantLosses)
		assert.Truef(t, slices.EqualFunc(grads, want, slices.Equal),
			"round %d: batching micro-batches changes their gradients", round)
	}
}

// randomMicroBatches returns random micro-batches, some of which are empty.
func randomMicroBatches(r *rand.Rand, vocab int, classes bool) [][]Pair {
	ids := func(n int) []int32 {
		x := make([]int32, n)
		for i := range x {
			x[i] = int32(r.IntN(vocab))
		}
		return x
	}

	microBatches := make([][]Pair, 1+r.IntN(6))
	for i := range microBatches {
		for range r.IntN(4) {
			p := Pair{Source: ids(1 + r.IntN(30)), Target: ids(1 + r.IntN(20))}
			if classes {
				p.Target = []int32{r.Int32N(3)}
			}
			microBatches[i] = append(microBatches[i], p)
		}
	}

	return microBatches
}

func TestLossGradsChecksSizes(t *testing.T) {
	m := newModel[float32](t, oddConfig(false), randomWeights{}, Options{})
	for _, losses := range [][][]float64{nil, {{0}}, {{0, 0, 0, 0}, {}}} {
		err := m.LossGrads(adapter.Weights{}, [][]Pair{oddPairs()}, losses, make([][]float32, 1))
		assert.Errorf(t, err, "loss buffers %v for 4 pairs: no error", losses)
	}
}
