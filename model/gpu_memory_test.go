//go:build gpu && cgo

package model

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda/emulated"
	"github.com/dptune/dpt/model/nn"
)

// entryPoint calls the model and returns all of its results.
type entryPoint func(b *Backbone, w adapter.Weights) (any, error)

var entryPoints = map[string]entryPoint{
	"LossGrads": func(b *Backbone, w adapter.Weights) (any, error) {
		results, grads, err := b.LossGrads(w, [][]Pair{shortPairs()[:1], shortPairs()[1:2]})
		return []any{results, grads}, err
	},
	"StagedLossGrads": func(b *Backbone, w adapter.Weights) (any, error) {
		var early []Result
		stage := func(results []Result, _ [][]float32) { early = results }
		results, grads, err := b.StagedLossGrads(w, [][]Pair{shortPairs()[:2]}, stage)
		return []any{early, results, grads}, err
	},
	"Evaluate": func(b *Backbone, w adapter.Weights) (any, error) {
		outputs, result, err := b.Evaluate(w, shortPairs()[:2], 1)
		return []any{outputs, result}, err
	},
	"Infer": func(b *Backbone, w adapter.Weights) (any, error) {
		search := DefaultSearch()
		search.Beams = 2
		return b.Infer([]Query{{Adapter: w, Source: []int32{5, 9}, MaxNew: 2, Search: &search}})
	},
	"Logits": func(b *Backbone, w adapter.Weights) (any, error) { return b.Logits(w, shortPairs()[:2]) },
}

// servingEntryPoint runs two queries in a session that outlives the call. One preempts the other.
func servingEntryPoint() entryPoint {
	sessions := map[*Backbone]*nn.Session{}
	return func(b *Backbone, w adapter.Weights) (any, error) {
		if sessions[b] == nil {
			session, err := b.NewSession()
			if err != nil {
				return nil, err
			}
			sessions[b] = session
		}

		// As in a server, the failure of the preempting query is not reported to the other one.
		var run func(pairs []Pair) (Reply, error)
		run = func(pairs []Pair) (Reply, error) {
			session := sessions[b]
			q, err := session.NewSequence(Query{Adapter: w, Source: pairs[0].Source, Targets: [][]int32{{1}}})
			if err != nil {
				return Reply{}, err
			}
			session.Start(q, false)
			defer session.Release(q)

			for err == nil && !q.Done() {
				err = session.Step([]*nn.Sequence{q}, func() {
					if len(pairs) > 1 {
						_, _ = run(pairs[1:])
						pairs = nil
					}
				})
			}
			return q.Reply, err
		}
		return run(shortPairs()[:2])
	}
}

// randomAdapter returns new weights for each seed, so that no cache can be right by accident.
func randomAdapter(t *testing.T, b *Backbone, method string, seed int) (w adapter.Weights) {
	random := func(name string, n int) []float32 { return nn.RandomTensor(uint64(seed), name, []int{n}, 0, 0.1) }
	switch method {
	case "prompt":
		w.Prompt = random("prompt", 2*b.Dim())
	case "per-layer":
		w.Prefix = &adapter.Prefix{Length: 2}
		for _, layer := range b.info.Attention {
			prompt := adapter.LayerPrompt{Name: layer.Name, Embeddings: random(layer.Name, 2*b.Dim())}
			w.Prefix.Layers = append(w.Prefix.Layers, prompt)
			if b.info.Generates && strings.HasPrefix(layer.Name, "encoder.") {
				w.Prefix.EncoderLayers++
			}
		}
	case "LoRA":
		conf, err := b.Base().LoRA(8, 8, []string{adapter.AllLinear}, b.info.Generates)
		require.NoError(t, err)
		w.LoRA = conf.View(random("lora", conf.Size()))
		w.LoRA.Modules = w.LoRA.Modules[:2]
	}
	if !b.info.Generates || method == "head" {
		w.Head = &adapter.Head{Weight: random("head", 2*b.Base().Features), Bias: random("bias", 2)}
	}
	return w
}

// sweepAllocations fails each allocation of a call in turn. The call must return the result of an
// undisturbed one or a lack of memory, and must leave nothing behind that changes the next call.
// Two seeds alternate, so that what one call leaves behind is wrong for the next.
func sweepAllocations(t *testing.T, b, undisturbed *Backbone, newCall func(seed int) func(*Backbone) (any, error)) {
	var want [2]any
	var err error
	for seed := range want {
		want[seed], err = newCall(seed)(undisturbed)
		require.NoError(t, err)
	}

	for n := 1; ; n++ {
		seed := n % len(want)
		call := newCall(seed)
		b.net.ReleaseMemory()
		var got any
		t.Setenv(emulated.Failing, fmt.Sprint(n))
		counts := emulated.Count(t, func() { got, err = call(b) })
		t.Setenv(emulated.Failing, "")
		if err != nil {
			require.ErrorIsf(t, err, ErrOutOfMemory, "allocation %d", n)
			got, err = call(b)
			require.NoErrorf(t, err, "the call after allocation %d", n)
		}
		require.Equalf(t, want[seed], got, "allocation %d", n)

		if counts.FailedAllocations == 0 {
			require.Greater(t, n, 1, "the call must allocate")
			return
		}
	}
}

// openMiniatures loads the self-test's small version of a model twice.
func openMiniatures(t *testing.T, full nn.Architecture) (b, undisturbed *Backbone) {
	// A real GPU's new memory often holds finite values, which no check of the results can detect.
	emulated.Use(t, emulated.Setting{Name: emulated.Garbage, Value: "60"},
		emulated.Setting{Name: emulated.Threads, Value: "1"})
	arch, weights := full.Miniature()
	open := func() *Backbone {
		opt := Options{Device: GPU(0), MaxMemory: 8 << 20, Logger: slog.New(slog.DiscardHandler)}
		b, err := newBackbone("miniature", arch, weights, opt)
		require.NoError(t, err)
		t.Cleanup(func() { b.Close() })
		return b
	}
	return open(), open()
}

func TestGPUAllocationFailures(t *testing.T) {
	for _, family := range []string{"v11", "decoders/llama", "encoders/bert"} {
		b, undisturbed := openMiniatures(t, openWith(t, "parity/testdata/"+family, Options{Device: CPU}).arch)
		calls := maps.Clone(entryPoints)
		calls["Session"] = servingEntryPoint()
		for _, method := range []string{"prompt", "per-layer", "LoRA", "head"} {
			for _, name := range slices.Sorted(maps.Keys(calls)) {
				w := randomAdapter(t, b, method, 0)
				noLogits := w.Head != nil && name == "Logits"
				noStages := name == "StagedLossGrads" && (w.Prefix == nil || w.Prefix.EncoderLayers == 0)
				if noLogits || noStages || method == "head" && b.info.DecoderOnly {
					continue
				}

				t.Run(fmt.Sprint(family, "/", method, "/", name), func(t *testing.T) {
					sweepAllocations(t, b, undisturbed, func(seed int) func(*Backbone) (any, error) {
						w := randomAdapter(t, b, method, seed)
						return func(b *Backbone) (any, error) { return calls[name](b, w) }
					})
				})
			}
		}
	}
}

func TestGPUAllocationFailuresInFineTuning(t *testing.T) {
	b, undisturbed := openMiniatures(t, parseConfig(t, `{"model_type": "t5", "vocab_size": 16, "d_model": 16,
		"d_kv": 8, "d_ff": 16, "num_layers": 1, "num_heads": 2, "decoder_start_token_id": 0}`))

	// Each failure opens a new engine, whose self-test and cuBLASLt trials would take most of the time.
	b.opt.architecture = nil
	t.Setenv(noCublasLt.Name, noCublasLt.Value)
	sweepAllocations(t, b, undisturbed, func(seed int) func(*Backbone) (any, error) {
		weights := nn.RandomTensor(uint64(seed), "weights", []int{b.Weights()}, 0, 0.1)
		b.SetWeights(make([]float32, len(weights)))
		loaded, err := b.train()
		require.NoError(t, err)
		loaded.trainer.Model().ReleaseMemory()
		return func(b *Backbone) (any, error) {
			b.SetWeights(weights)
			result, grad, err := b.WeightsLossGrad(shortPairs()[:1], nil)
			if err != nil {
				return nil, err
			}
			outputs, evaluation, err := b.WeightsEvaluate(shortPairs()[:1], 1)
			return []any{result, grad, outputs, evaluation}, err
		}
	})
}

func TestGPUPassesFollowFreeMemory(t *testing.T) {
	emulated.Use(t, emulated.Setting{Name: emulated.Memory, Value: fmt.Sprint(1 << 30)}, noCublasLt)
	var log strings.Builder
	b := openWith(t, goldenDir, Options{Device: GPU(0), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	w := soft(randomPrompt(5, b.Dim()))
	limit := b.net.MaxElems()
	train := func() error {
		_, _, err := b.LossGrad(w, shortPairs())
		return err
	}

	t.Setenv(emulated.Memory, "1") // Another process takes all memory.
	require.ErrorIs(t, train(), ErrOutOfMemory)
	assert.Less(t, b.net.MaxElems(), limit)
	assert.Equal(t, 1, strings.Count(log.String(), "using smaller passes"))

	t.Setenv(emulated.Memory, fmt.Sprint(1<<30))
	require.NoError(t, train())
	assert.Equal(t, limit, b.net.MaxElems())

	trainingMemory := b.DeviceMemory()
	_, _, err := b.Evaluate(w, shortPairs(), 2)
	require.NoError(t, err)
	require.NoError(t, train())
	assert.Equal(t, trainingMemory, b.DeviceMemory(), "an evaluation must leave no memory behind")
}

// This test fills the GPU itself, so that "make gpu-check" can run it on a real one.
func TestGPUOccupiedMemory(t *testing.T) {
	emulated.Use(t)
	b := openWith(t, goldenDir, Options{Device: GPU(0)})
	train := entryPoints["StagedLossGrads"]
	w := randomAdapter(t, b, "per-layer", 1)
	want, err := train(b, w)
	require.NoError(t, err)

	b.net.ReleaseMemory()
	neighbor, err := OpenEngine(Options{Device: GPU(0)})
	require.NoError(t, err)
	for elems := 1 << 28; elems > 0; {
		neighbor.NewWorkspace().Tensor(engine.Wide, 1, elems)
		if neighbor.(engine.Accelerator).Synchronize() != nil {
			elems /= 2
		}
	}

	_, err = train(b, w)
	require.ErrorIs(t, err, ErrOutOfMemory)
	require.NoError(t, neighbor.Close())
	got, err := train(b, w)
	require.NoError(t, err)
	assert.Equal(t, want, got)
}
