package model

import (
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/meter"
)

// TestMicroBatchesTogether checks, for every engine and dtype, that combining micro-batches changes
// no result, even if a pass boundary splits one.
func TestMicroBatchesTogether(t *testing.T) {
	testutil.Extended(t)
	wraps := map[string]func(engine.Engine) engine.Engine{
		"":        nil,
		"metered": func(e engine.Engine) engine.Engine { return meter.New(e) },
	}
	for _, name := range Engines() {
		for _, dtype := range DTypes() {
			for wrap, f := range wraps {
				o := Options{Device: CPU, Engine: name, DType: dtype, Threads: 2, Wrap: f}
				if o.Check() != nil {
					continue // the engine lacks the dtype
				}
				for _, dir := range goldenDirs {
					t.Run(strings.TrimSuffix(fmt.Sprintf("%s/%s/%s/%s", dir[len(dir)-3:], name, dtype, wrap), "/"),
						func(t *testing.T) { checkMicroBatches(t, dir, o) })
				}
			}
		}
	}
}

func checkMicroBatches(t *testing.T, dir string, o Options) {
	alone := openWith(t, dir, o)
	pairs := randomPairs(20, alone.VocabSize())
	prompt := randomPrompt(9, alone.Dim())

	var microBatches [][]Pair
	for rest, n := pairs, 1; len(rest) > 0; n = n%4 + 1 {
		n = min(n, len(rest))
		microBatches = append(microBatches, rest[:n])
		rest = rest[n:]
	}

	var want []Result
	var wantGrads [][]float32
	for _, pairs := range microBatches {
		res, grad, err := alone.LossGrad(soft(prompt), pairs)
		require.NoError(t, err)
		want = append(want, res)
		wantGrads = append(wantGrads, grad)
	}

	for _, bytes := range []int64{0, 1, 600_000, 2_000_000} {
		o.MaxMemory = bytes
		b := openWith(t, dir, o)
		results, grads, err := b.LossGrads(soft(prompt), microBatches)
		require.NoError(t, err)
		for i := range want {
			assert.Equalf(t, want[i].Losses, results[i].Losses, "within %d bytes", bytes)
			assert.Equalf(t, want[i].Loss, results[i].Loss, "within %d bytes", bytes)
			assert.Equalf(t, want[i].Counts, results[i].Counts, "within %d bytes", bytes)
			assert.Equalf(t, want[i].Tokens, results[i].Tokens, "within %d bytes", bytes)
			assert.Equalf(t, wantGrads[i], grads[i],
				"within %d bytes: micro-batch %d has another gradient than alone", bytes, i)
		}
	}

	checkStages(t, dir, o, microBatches[:3])
}

// checkStages checks that the early results of StagedLossGrads are final, and change nothing.
func checkStages(t *testing.T, dir string, o Options, microBatches [][]Pair) {
	o.MaxMemory = 0
	b := openWith(t, dir, o)
	options := adapter.Options{Method: "dpt", PromptLength: 3, Bottleneck: 2, PromptLayers: adapter.LayersAll}
	a, err := options.Build(b.Base(), nil, 0)
	require.NoError(t, err)
	w, err := a.Weights(randomPrompt(1, a.Size()))
	require.NoError(t, err)
	want, wantGrads, err := b.LossGrads(w, microBatches)
	require.NoError(t, err)
	decoder := w.Prefix.EncoderLayers * 3 * b.Dim()
	require.Positive(t, decoder)

	// With one byte, each example has its own pass, and each micro-batch its own accumulators.
	for _, test := range []struct {
		bytes             int64
		first, wantStages int
	}{{0, 0, 1}, {1, 0, 0}, {1, 2, 1}} {
		o.MaxMemory = test.bytes
		stages := 0
		results, grads, err := openWith(t, dir, o).StagedLossGrads(w, microBatches[test.first:],
			func(results []Result, grads [][]float32) {
				stages++
				assert.Equal(t, want[test.first:], results, "the early results of %v", test)
				for i, grad := range grads {
					assert.Equal(t, wantGrads[test.first+i][decoder:], grad[decoder:], "an early gradient of %v", test)
				}
			})
		require.NoError(t, err)
		assert.Equal(t, test.wantStages, stages, test)
		assert.Equal(t, want[test.first:], results, test)
		assert.Equal(t, wantGrads[test.first:], grads, test)
	}
}

// TestLossGradsNamesTheMicroBatch: errors name micro-batch and pair.
func TestLossGradsNamesTheMicroBatch(t *testing.T) {
	b := open(t, poisonedModel(t), 1)
	good := Pair{Source: []int32{5, 1}, Target: []int32{7, 1}}
	prompt := randomPrompt(2, b.Dim())
	for _, c := range []struct {
		bad  Pair
		want string
	}{
		{Pair{Source: []int32{5, 200, 1}, Target: []int32{7, 1}}, "micro-batch 2: pair 1: "},
		{Pair{Target: []int32{1}}, "micro-batch 2: pair 1: source is empty"},
	} {
		_, _, err := b.LossGrads(soft(prompt), [][]Pair{{good, good}, {good}, {good, c.bad}})
		var failed *MicroBatchError
		require.ErrorAs(t, err, &failed, "LossGrads")
		assert.Equal(t, 2, failed.Index, "LossGrads")
		assert.Truef(t, strings.HasPrefix(err.Error(), c.want), "LossGrads: %v, want %q", err, c.want)

		_, _, err = b.LossGrad(soft(prompt), []Pair{good, c.bad})
		require.Error(t, err, "LossGrad")
		assert.NotContains(t, err.Error(), "micro-batch", "LossGrad")
	}

	prompt[3] = float32(math.Inf(1))
	_, _, err := b.LossGrads(soft(prompt), [][]Pair{{good}})
	require.Error(t, err, "LossGrads of an infinite prompt")
	assert.Truef(t, strings.HasPrefix(err.Error(), "prompt element 3 is +Inf"),
		"LossGrads of an infinite prompt: %v", err)

	res, grads, err := b.LossGrads(soft(nil), nil)
	require.NoError(t, err, "LossGrads of an empty batch")
	assert.Empty(t, res, "LossGrads of an empty batch")
	assert.Empty(t, grads, "LossGrads of an empty batch")
}
