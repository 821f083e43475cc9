package llama

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/meter"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

// parse returns a small architecture. Each of the settings must start with a comma.
func parse(settings, generation string) (nn.Architecture, error) {
	files := map[string][]byte{"config.json": []byte(`{"model_type": "qwen3", "vocab_size": 100, "hidden_size": 32,
		"intermediate_size": 96, "num_hidden_layers": 6, "num_attention_heads": 4, "num_key_value_heads": 2,
		"head_dim": 8, "max_position_embeddings": 512, "eos_token_id": 1` + settings + `}`)}
	if generation != "" {
		files["generation_config.json"] = []byte(generation)
	}
	return Parse(func(name string) []byte { return files[name] })
}

func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

func TestUnsupportedSettingsAreRejectedByName(t *testing.T) {
	for name, value := range map[string]string{
		"hidden_act": `"gelu"`, "use_sliding_window": "true", "layer_types": `["sliding_attention"]`,
		"partial_rotary_factor": "0.5", "rope_interleaved": "true", "num_key_value_heads": "3", "head_dim": "7",
		"eos_token_id": "[1, 100]", "architectures": `["Qwen3ForSequenceClassification"]`, "rope_theta": "0",
	} {
		_, err := parse(`, "`+name+`": `+value, "")
		assert.ErrorContainsf(t, err, name, "%s %s, want an error that names it", name, value)
	}

	for _, settings := range []string{
		`, "rope_scaling": {"type": "linear", "factor": 2}`, `, "rope_parameters": {"rope_type": "yarn"}`,
		`, "rope_scaling": {"rope_type": "llama3"}`,
	} {
		_, err := parse(settings, "")
		assert.ErrorContainsf(t, err, "rope_type", "%s, want an error that names rope_type", settings)
	}

	_, err := parse(`, "eos_token_id": "a"`, "")
	assert.ErrorContains(t, err, "eos_token_id")

	_, err = parse("", `{"suppress_tokens": [1]}`)
	assert.ErrorContains(t, err, "suppress_tokens")

	penaltyOf := func(generation string) *float64 {
		return must(parse("", generation)).Info().Constraints.RepetitionPenalty
	}
	assert.Equal(t, new(1.1), penaltyOf(`{"repetition_penalty": 1.1}`))
	assert.Nil(t, penaltyOf(`{"repetition_penalty": 1.1, "do_sample": true}`), "a default for sampling")
}

func TestBothConfigFormatsHaveOneDigest(t *testing.T) {
	const scaling = `"rope_type": "llama3", "factor": 8, "low_freq_factor": 1, "high_freq_factor": 4,
		"original_max_position_embeddings": 64`
	canonical := func(settings, generation string) string {
		return string(must(parse(settings, generation)).Canonical())
	}
	old := canonical(`, "rope_theta": 500, "rope_scaling": {`+scaling+`}`, `{"eos_token_id": [2, 3]}`)
	current := func(theta string) string {
		return canonical(`, "eos_token_id": [2, 3], "rope_parameters": {"rope_theta": `+theta+`, `+scaling+`}`, "")
	}
	assert.Equal(t, current("500"), old)
	assert.NotEqual(t, current("501"), old)
}

func load(t *testing.T, eng engine.Engine, maxElems int) *nn.Model {
	t.Cleanup(func() { eng.Close() })
	return must(nn.New(eng, must(parse("", "")), Random(1), nn.Options{MaxElems: maxElems}))
}

// adapters returns a prompt, per-layer prompts and a LoRA.
func adapters() (prompt, prefix, lora adapter.Weights) {
	prefix.Prefix = &adapter.Prefix{Length: 3}
	for _, a := range must(parse("", "")).Info().Attention {
		rows := nn.RandomTensor(1, a.Name, []int{3, 32}, 0, 0.2)
		prefix.Prefix.Layers = append(prefix.Prefix.Layers, adapter.LayerPrompt{Name: a.Name, Embeddings: rows})
	}
	c := must(must(parse("", "")).Info().LoRA(2, 2, []string{adapter.AllLinear}, true))
	return adapter.Weights{Prompt: nn.RandomTensor(1, "prompt", []int{5, 32}, 0, 0.2)}, prefix,
		adapter.Weights{LoRA: c.View(nn.RandomTensor(1, "lora", []int{c.Size()}, 0, 0.1))}
}

func ids(n int) (all []int32) {
	for i := range n {
		all = append(all, int32((7*i+n)%100))
	}
	return all
}

func lossGrads(t *testing.T, m *nn.Model, w adapter.Weights, microBatches ...[]nn.Pair) ([][]float64, [][]float32) {
	losses := make([][]float64, len(microBatches))
	grads := make([][]float32, len(microBatches))
	for i, pairs := range microBatches {
		losses[i] = make([]float64, len(pairs))
	}
	require.NoError(t, m.LossGrads(w, microBatches, losses, grads))
	return losses, grads
}

func TestGradientsDoNotDependOnGrouping(t *testing.T) {
	var pairs []nn.Pair
	for i, n := range []int{1, 70, 9, 3, 33, 2, 18, 5, 4, 6, 7, 8, 2, 3, 4, 5, 9, 1} {
		shared := ids([]int{6, 6, 2, 0, 6}[i/4])
		pairs = append(pairs, nn.Pair{Source: append(shared, ids(n)...), Target: ids(1 + i%4)})
	}

	microBatches := slices.Collect(slices.Chunk(pairs, 4))
	prompt, prefix, lora := adapters()
	for _, w := range []adapter.Weights{prompt, prefix, lora} {
		wantLosses, wantGrads := lossGrads(t, load(t, portable.New[float32](1), 0), w, microBatches...)
		for _, limit := range []int{0, 1, 200_000} {
			m := load(t, portable.New[float32](3), limit)
			losses, grads := lossGrads(t, m, w, microBatches...)
			_, alone := lossGrads(t, m, w, microBatches[1])
			assert.Equalf(t, wantLosses, losses,
				"LoRA %t: results change with a limit of %d elements", w.LoRA != nil, limit)
			require.Equalf(t, wantGrads, grads,
				"LoRA %t: results change with a limit of %d elements", w.LoRA != nil, limit)
			assert.Equalf(t, wantGrads[1], alone[0],
				"LoRA %t: results change with a limit of %d elements", w.LoRA != nil, limit)
		}

		// Single examples share no tokens.
		_, single := lossGrads(t, load(t, portable.New[float32](1), 0), w, slices.Collect(slices.Chunk(pairs, 1))...)
		for i, grad := range wantGrads {
			size := nn.RMS(grad)
			for _, term := range single[4*i : min(4*i+4, len(single))] {
				for j := range grad {
					grad[j] -= term[j]
				}
			}
			d := nn.RMS(grad) / size
			assert.Lessf(t, d, 1e-5,
				"LoRA %t: sharing changes the gradient of micro-batch %d by %.2g", w.LoRA != nil, i, d)
		}
	}
}

// Sequences with different adapters join a session at different steps, and preempt each other.
func TestRepliesDoNotDependOnTheSchedule(t *testing.T) {
	prompt, prefix, lora := adapters()
	prompts := [][]float32{nil, prompt.Prompt, prompt.Prompt[32:]}
	search := nn.DefaultSearch()
	search.Beams = 3

	var queries []nn.Query
	for i, p := range []int{2, 0, 1, 2, 0, 1, 2, 0, 0, 0, 1, 0} {
		targets := [][]int32{ids(1), ids(4)}
		source := append(ids(20)[:i%4*3], ids(1+i%3*i)...)
		w := adapter.Weights{Prompt: prompts[p]}
		queries = append(queries, nn.Query{Adapter: w, Source: source, Targets: targets, MaxNew: 5})
	}

	queries[4].Adapter.LoRA = lora.LoRA
	queries[2].Search = &search
	for _, i := range []int{1, 7, 9} {
		queries[i].Adapter.Prefix = prefix.Prefix
	}

	m := load(t, portable.New[float32](1), 1<<22)
	session, err := nn.NewSession(m)
	require.NoError(t, err)
	var all []*nn.Sequence
	for _, q := range queries {
		all = append(all, must(session.NewSequence(q)))
		require.True(t, session.Start(all[len(all)-1], false), "the session is full")
	}

	step := func(batch []*nn.Sequence, yield func()) {
		require.NoError(t, session.Step(slices.DeleteFunc(slices.Clone(batch), (*nn.Sequence).Done), yield))
	}

	for i := range 16 {
		step(all[:min(7+i, 10)], func() { step(all[10:], nil) })
	}

	for i, q := range queries {
		want := must(m.Infer([]nn.Query{q}))[0]
		assert.Equalf(t, want, all[i].Reply, "query %d", i)
	}
}

// Each sequence takes over the rows of the previous one, and computes only what differs.
func TestPrefillReusesCachedStarts(t *testing.T) {
	prompt, prefix, lora := adapters()
	counter := &embedCounter{Trainer: portable.New[float32](1)}
	m := load(t, counter, 1<<22)
	session, err := nn.NewSession(m)
	require.NoError(t, err)
	for i, c := range []struct {
		w                adapter.Weights
		shared, computed int
	}{
		{prompt, 9, 5 + 10}, {prompt, 9, 0}, {prompt, 4, 1}, {prompt, 9, 6}, {lora, 9, 10}, {lora, 12, 4},
		{prefix, 9, 10}, {prefix, 0, 1}, {adapter.Weights{}, 0, 1}, {prompt, 0, 5 + 1},
	} {
		q := nn.Query{Adapter: c.w, Source: append(ids(20)[:c.shared], 3, 4), Targets: [][]int32{ids(2)}}
		seq := must(session.NewSequence(q))
		session.Start(seq, false)
		counter.rows = 0
		for !seq.Done() {
			must(0, session.Step([]*nn.Sequence{seq}, nil))
		}
		// Scoring runs two tokens.
		session.Release(seq)
		assert.Equalf(t, c.computed, counter.rows-2, "query %d: prefill computed %d rows", i, counter.rows-2)

		want := must(m.Infer([]nn.Query{q}))[0]
		assert.Equalf(t, want, seq.Reply, "query %d", i)
	}
}

// embedCounter counts the rows that enter the first layer.
type embedCounter struct {
	engine.Trainer
	rows int
}

func (e *embedCounter) EmbedForward(dst engine.Tensor, table engine.Table, prompt engine.Tensor, ids engine.Index) {
	e.rows += ids.Len()
	e.Trainer.EmbedForward(dst, table, prompt, ids)
}

func TestLogitsAreComputedInChunks(t *testing.T) {
	const vocab = 1 << 13
	arch := must(parse(`, "vocab_size": 8192, "hidden_size": 2, "intermediate_size": 2`, ""))
	w := adapter.Weights{Prompt: []float32{1, 2}}
	pairs := []nn.Pair{{Source: ids(2), Target: ids(29)}}
	run := func(limit int) (results []any, peak int) {
		eng := meter.New(portable.New[float32](1))
		defer eng.Close()
		losses, grads := lossGrads(t, must(nn.New(eng, arch, Random(1), nn.Options{MaxElems: limit})), w, pairs)
		return []any{losses, grads}, int(eng.PeakElems())
	}

	want, _ := run(0)
	got, peak := run(16 * vocab)
	assert.Equal(t, want, got)
	assert.LessOrEqual(t, peak, 16*vocab)
}

// TestMemoryEstimates checks that the estimates are tight upper bounds.
func TestMemoryEstimates(t *testing.T) {
	pair := nn.Pair{Source: ids(300), Target: ids(40)}
	prompt, _, lora := adapters()
	prompt.Prompt = prompt.Prompt[:32]

	for mode, w := range map[nn.Mode]adapter.Weights{{}: {}, {Train: true}: prompt, {Train: true, LoRA: true}: lora} {
		eng := meter.New(portable.New[float32](1))
		m := load(t, eng, 0)
		lossGrads(t, m, w, []nn.Pair{pair})
		estimate := m.Network().Elems(len(w.Prompt)/32, pair, mode)
		share := float64(eng.PeakElems()) / float64(estimate)
		assert.LessOrEqualf(t, share, 1.0, "%+v, estimated %d", mode, estimate)
		assert.GreaterOrEqualf(t, share, 0.8, "%+v, estimated %d", mode, estimate)
	}
}

// TestMaskedTargets compares a conversation of two turns with the two turns as separate examples.
func TestMaskedTargets(t *testing.T) {
	m := load(t, portable.New[float64](1), 0)
	all := ids(12)
	masked := nn.Pair{Source: all[:3], Target: slices.Clone(all[3:])}
	for i := 2; i < 6; i++ {
		masked.Target[i] = ^masked.Target[i]
	}

	turns := []nn.Pair{{Source: all[:3], Target: all[3:5]}, {Source: all[:9], Target: all[9:]}}
	prompt, prefix, lora := adapters()
	for _, w := range []adapter.Weights{prompt, prefix, lora} {
		losses, grads := lossGrads(t, m, w, []nn.Pair{masked}, turns)
		assert.InDelta(t, losses[1][0]+losses[1][1], losses[0][0], 1e-9)

		for i, want := range grads[1] {
			got := grads[0][i]
			require.LessOrEqualf(t, math.Abs(float64(got-want)), 1e-5, "gradient %d is %v, want %v", i, got, want)
		}
	}

	_, err := m.Evaluate(lora, []nn.Pair{masked}, 1, []float64{0})
	assert.Error(t, err, "evaluation accepted a masked target")
}
