package model

import (
	"encoding/binary"
	"encoding/json"
	"math"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

var goldenDir = filepath.Join("parity", "testdata", "v11")

// goldenDirs are T5 v1.0 and v1.1.
var goldenDirs = []string{filepath.Join("parity", "testdata", "v10"), goldenDir}

func open(t *testing.T, dir string, threads int) *Backbone {
	t.Helper()
	return openWith(t, dir, Options{Device: CPU, Threads: threads})
}

func openWith(t *testing.T, dir string, opt Options) *Backbone {
	t.Helper()
	b, err := Open(dir, opt)
	require.NoError(t, err)
	t.Cleanup(func() {
		assert.NoError(t, b.Close())
	})
	return b
}

// randomPairs returns pairs of varied lengths, including 1.
func randomPairs(n, vocab int) []Pair {
	r := rand.New(rand.NewPCG(1, 2))
	ids := func(n int) []int32 {
		out := make([]int32, n)
		for i := range out {
			out[i] = int32(r.IntN(vocab))
		}
		return out
	}

	pairs := make([]Pair, n)
	for i := range pairs {
		pairs[i] = Pair{Source: ids(1 + i*7%90), Target: ids(1 + i*5%11)}
	}
	return pairs
}

// soft returns an adapter that has only a soft prompt.
func soft(prompt []float32) adapter.Weights { return adapter.Weights{Prompt: prompt} }

func randomPrompt(rows, dim int) []float32 {
	r := rand.New(rand.NewPCG(3, 4))
	p := make([]float32, rows*dim)
	for i := range p {
		p[i] = float32(r.NormFloat64())
	}
	return p
}

// A pair's loss and output must be independent of its batch, earlier calls and the thread count.
func TestBatchInvariance(t *testing.T) {
	for _, dir := range goldenDirs {
		t.Run(filepath.Base(dir), func(t *testing.T) { checkNeighbours(t, open(t, dir, 1), open(t, dir, 3)) })
	}
}

func checkNeighbours(t *testing.T, one, three *Backbone) {
	pairs := randomPairs(20, one.VocabSize())
	prompt := randomPrompt(9, one.Dim())
	sources := make([]Pair, len(pairs))
	for i, p := range pairs {
		sources[i].Source = p.Source
	}

	res1, grad1, err := one.LossGrad(soft(prompt), pairs)
	require.NoError(t, err)
	res3, grad3, err := three.LossGrad(soft(prompt), pairs)
	require.NoError(t, err)
	assert.Equal(t, res3.Losses, res1.Losses, "results differ between 1 and 3 threads")
	assert.Equal(t, grad3, grad1, "results differ between 1 and 3 threads")

	gen, _, err := three.Evaluate(soft(prompt), sources, 7)
	require.NoError(t, err)
	logits, err := three.Logits(soft(prompt), pairs)
	require.NoError(t, err)
	for i := range pairs {
		alone, _, err := one.LossGrad(soft(prompt), pairs[i:i+1])
		require.NoError(t, err)
		assert.Equalf(t, res1.Losses[i], alone.Losses[0], "pair %d", i)
		require.Equalf(t, len(pairs[i].Target), alone.Tokens, "pair %d", i)
		assert.Equalf(t, res1.Counts[i], alone.Counts[0], "pair %d", i)

		l, err := one.Logits(soft(prompt), pairs[i:i+1])
		require.NoError(t, err)
		assert.Equalf(t, logits[i], l[0], "pair %d: logits differ between alone and the batch", i)

		g, _, err := one.Evaluate(soft(prompt), sources[i:i+1], 7)
		require.NoError(t, err)
		assert.Equalf(t, gen[i], g[0], "source %d", i)
	}

	// Reversing the batch changes every pair's position.
	reversed := slices.Clone(pairs)
	slices.Reverse(reversed)
	_, back, err := three.Evaluate(soft(prompt), reversed, 0)
	require.NoError(t, err)
	slices.Reverse(back.Losses)
	assert.Equal(t, res1.Losses, back.Losses, "reversing the pairs changes their losses")

	again, grad, err := one.LossGrad(soft(prompt), pairs)
	require.NoError(t, err)
	assert.Equal(t, res1.Losses, again.Losses, "the result depends on earlier calls")
	assert.Equal(t, grad1, grad, "the result depends on earlier calls")

	_, score, err := three.Evaluate(soft(prompt), pairs, 0)
	require.NoError(t, err)
	assert.Equal(t, res1.Loss, score.Loss, "Evaluate, LossGrad")
	assert.Equal(t, res1.Tokens, score.Tokens, "Evaluate, LossGrad")
}

// Results must be independent of the memory limit.
func TestMemoryLimitInvariance(t *testing.T) {
	for _, dir := range goldenDirs {
		whole := open(t, dir, 2)
		pairs := randomPairs(20, whole.VocabSize())
		prompt := randomPrompt(9, whole.Dim())
		want, wantGrad, err := whole.LossGrad(soft(prompt), pairs)
		require.NoError(t, err)
		outputs, _, err := whole.Evaluate(soft(prompt), pairs, 40)
		require.NoError(t, err)

		logits, err := whole.Logits(soft(prompt), pairs)
		require.NoError(t, err)
		for _, bytes := range []int64{1, 600_000, 2_000_000} {
			b := openWith(t, dir, Options{Device: CPU, Threads: 2, MaxMemory: bytes})
			res, grad, err := b.LossGrad(soft(prompt), pairs)
			require.NoError(t, err)
			assert.Equalf(t, want.Losses, res.Losses,
				"%s: a limit of %d bytes changes the losses or the gradient", dir, bytes)
			assert.Equalf(t, wantGrad, grad, "%s: a limit of %d bytes changes the losses or the gradient", dir, bytes)

			out, scored, err := b.Evaluate(soft(prompt), pairs, 40)
			require.NoError(t, err)
			assert.Equalf(t, want.Losses, scored.Losses, "%s: a limit of %d bytes changes the evaluation", dir, bytes)
			assert.Emptyf(t, cmp.Diff(outputs, out, cmpopts.EquateEmpty()),
				"%s: a limit of %d bytes changes the evaluation", dir, bytes)

			l, err := b.Logits(soft(prompt), pairs)
			require.NoError(t, err)
			assert.Equalf(t, logits, l, "%s: a limit of %d bytes changes the logits", dir, bytes)
		}
	}

	_, err := Open(goldenDir, Options{MaxMemory: -1})
	assert.ErrorContains(t, err, "-1 bytes", "-1 bytes")
}

// TestEvaluate: scoring and generating together equals doing each alone.
func TestEvaluate(t *testing.T) {
	b := open(t, goldenDir, 2)
	pairs := randomPairs(12, b.VocabSize())
	prompt := randomPrompt(5, b.Dim())
	sources := make([]Pair, len(pairs))
	for i, p := range pairs {
		sources[i].Source = p.Source
	}

	_, scored, err := b.Evaluate(soft(prompt), pairs, 0)
	require.NoError(t, err)
	generated, _, err := b.Evaluate(soft(prompt), sources, 40)
	require.NoError(t, err)
	want := Result{Losses: slices.Clone(scored.Losses), Counts: slices.Clone(scored.Counts)}

	for _, i := range []int{0, 5, 6, 11} {
		pairs[i].Target = nil
		want.Losses[i] = 0
		want.Counts[i] = 0
	}

	want.sum()
	out, got, err := b.Evaluate(soft(prompt), pairs, 40)
	require.NoError(t, err)
	assert.Equal(t, want.Losses, got.Losses, "Evaluate")
	assert.Equal(t, want.Counts, got.Counts, "Evaluate")
	assert.Equal(t, want.Loss, got.Loss, "Evaluate")
	assert.Equal(t, want.Tokens, got.Tokens, "Evaluate")
	assert.Empty(t, cmp.Diff(generated, out, cmpopts.EquateEmpty()), "Evaluate")

	out, res, err := b.Evaluate(soft(nil), pairs, 0)
	require.NoError(t, err, "Evaluate with 0 new tokens")
	require.Len(t, out, len(pairs), "Evaluate with 0 new tokens")
	assert.Empty(t, out[3], "Evaluate with 0 new tokens")
	assert.Equal(t, want.Tokens, res.Tokens, "Evaluate with 0 new tokens")

	out, res, err = b.Evaluate(soft(nil), nil, 3)
	require.NoError(t, err, "Evaluate of an empty batch")
	assert.Empty(t, out, "Evaluate of an empty batch")
	assert.Zero(t, res.Tokens, "Evaluate of an empty batch")

	_, _, err = b.Evaluate(soft(prompt), []Pair{{Source: []int32{1}}, {Target: []int32{1}}}, 3)
	assert.ErrorContains(t, err, "pair 1: source is empty", "Evaluate of an empty source")
}

func TestBadInput(t *testing.T) {
	b := open(t, goldenDir, 1)
	good := Pair{Source: []int32{5, 1}, Target: []int32{7, 1}}
	nan := float32(math.NaN())
	bad := randomPrompt(2, b.Dim())
	bad[40] = nan

	for _, c := range []struct {
		name   string
		prompt []float32
		pairs  []Pair
		want   string
	}{
		{"empty source", nil, []Pair{good, {Target: []int32{1}}}, "pair 1: source is empty"},
		{"empty target", nil, []Pair{{Source: []int32{1}}}, "pair 0: target is empty"},
		{"id too large", nil, []Pair{good, good, {Source: []int32{3, 384}, Target: []int32{1}}},
			"pair 2: source token 1 is id 384, want one in [0, 384)"},
		{"negative id", nil, []Pair{{Source: []int32{3}, Target: []int32{-1}}}, "pair 0: target token 0 is id -1"},
		{"ragged prompt", make([]float32, 33), []Pair{good}, "prompt has 33 elements, want a multiple of d_model 32"},
		{"prompt not finite", bad, []Pair{good}, "prompt element 40 is NaN"},
	} {
		t.Run(c.name, func(t *testing.T) {
			_, _, err := b.LossGrad(soft(c.prompt), c.pairs)
			assert.ErrorContains(t, err, c.want, "LossGrad")

			_, err = b.Logits(soft(c.prompt), c.pairs)
			assert.ErrorContains(t, err, c.want, "Logits")
		})
	}

	_, _, err := b.Evaluate(soft(nil), []Pair{good}, -1)
	assert.Error(t, err, "Evaluate of -1 tokens: no error")

	res, grad, err := b.LossGrad(soft(nil), nil)
	require.NoError(t, err, "LossGrad of an empty batch")
	assert.Zero(t, res.Tokens, "LossGrad of an empty batch")
	assert.Empty(t, grad, "LossGrad of an empty batch")
}

// poisonedModel returns a directory with a model in which token 200 has an infinite embedding.
func poisonedModel(t *testing.T) (dir string) {
	t.Helper()
	dir = t.TempDir()
	for _, f := range []string{"config.json", "model.safetensors"} {
		data, err := os.ReadFile(filepath.Join(goldenDir, f))
		require.NoError(t, err)
		if f == "model.safetensors" {
			poison(t, data, "shared.weight", 200*32)
		}
		require.NoError(t, os.WriteFile(filepath.Join(dir, f), data, 0o600))
	}
	return dir
}

// TestNotFiniteNamesThePair: errors name the pair with the one token whose embedding is infinite.
func TestNotFiniteNamesThePair(t *testing.T) {
	b := open(t, poisonedModel(t), 1)
	good := Pair{Source: []int32{5, 1}, Target: []int32{7, 1}}
	pairs := []Pair{good, good, good, {Source: []int32{5, 200, 1}, Target: []int32{7, 1}}}
	prompt := randomPrompt(2, b.Dim())
	_, _, err := b.LossGrad(soft(prompt), pairs)
	assert.ErrorContains(t, err, "pair 3: ", "LossGrad, want an error about pair 3")

	_, _, err = b.Evaluate(soft(prompt), pairs, 0)
	assert.ErrorContains(t, err, "pair 3: ", "Evaluate, want an error about pair 3")

	_, _, err = b.Evaluate(soft(prompt), []Pair{pairs[3], pairs[0]}, 2)
	assert.ErrorContains(t, err, "0: ", "Evaluate, want an error about the first pair")

	_, _, err = b.LossGrad(soft(prompt), pairs[:3])
	assert.NoError(t, err, "LossGrad of good pairs")

	_, _, err = b.Evaluate(soft(prompt), pairs[2:], 2)
	assert.ErrorContains(t, err, "source 1: ", "Evaluate, want an error about source 1")
}

// poison writes an infinity over one element of a float32 tensor in a safetensors file.
func poison(t *testing.T, file []byte, name string, element int) {
	t.Helper()
	headerSize := int(binary.LittleEndian.Uint64(file))
	var header map[string]struct {
		Offsets []int `json:"data_offsets"`
	}
	require.NoError(t, json.Unmarshal(file[8:8+headerSize], &header))
	at := 8 + headerSize + header[name].Offsets[0] + 4*element
	binary.LittleEndian.PutUint32(file[at:], math.Float32bits(float32(math.Inf(1))))
}

func TestOpenErrors(t *testing.T) {
	_, err := Open(goldenDir, Options{Device: GPU(2)})
	require.ErrorIs(t, err, ErrNoCUDA, "GPU in a build without CUDA")
	assert.ErrorContains(t, err, "gpu 2: ", "GPU in a build without CUDA")

	_, err = Open(goldenDir, Options{Threads: -1})
	assert.ErrorContains(t, err, "-1 threads", "-1 threads")

	_, err = Open(t.TempDir(), Options{})
	assert.Error(t, err, "empty directory: no error")
}

// TestSteadyStateMemory: once a batch has been computed, computing it again allocates only the
// results.
func TestSteadyStateMemory(t *testing.T) {
	b := open(t, goldenDir, 2)
	pairs := randomPairs(10, b.VocabSize())
	prompt := randomPrompt(5, b.Dim())
	step := func() {
		_, _, err := b.LossGrad(soft(prompt), pairs)
		require.NoError(t, err)
	}
	step()
	step()
	n := testutil.Allocations(step)
	assert.LessOrEqualf(t, n, 12, "a step allocates %v times, want only its results", n)
}

// TestEmbeddedModel: the default model opens, and a gradient step on its prompt lowers the loss.
func TestEmbeddedModel(t *testing.T) {
	b, err := OpenFS(os.DirFS("tiny/data"), "tiny", Options{Threads: 2})
	require.NoError(t, err)
	defer b.Close()
	assert.Equal(t, "tiny", b.Name(), "embedded model")
	assert.NotEqual(t, [32]byte{}, b.Digest(), "embedded model")
	assert.NotEmpty(t, b.EngineName(), "embedded model")

	pairs := randomPairs(4, b.VocabSize())
	prompt := randomPrompt(4, b.Dim())
	before, grad, err := b.LossGrad(soft(prompt), pairs)
	require.NoError(t, err)
	var norm float64
	for _, g := range grad {
		norm += float64(g) * float64(g)
	}

	for i := range prompt {
		prompt[i] -= grad[i] * float32(0.01/math.Sqrt(norm))
	}

	_, after, err := b.Evaluate(soft(prompt), pairs, 0)
	require.NoError(t, err)
	assert.Lessf(t, after.Loss, before.Loss, "loss %v after a step down the gradient", after.Loss)
}
