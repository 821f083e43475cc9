package t5

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine/portable"
)

// adapted returns a float64 model and the config of a LoRA on all of its layers.
func adapted(t *testing.T, gated bool) (*Model, *adapter.LoRAConfig) {
	t.Helper()
	eng := portable.New[float64](1)
	t.Cleanup(func() { eng.Close() })
	m, err := New(eng, oddConfig(gated), randomWeights{}, Options{})
	require.NoError(t, err)
	lora, err := m.cfg.Info().LoRA(2, 4, []string{adapter.AllLinear}, true)
	require.NoError(t, err)
	return m, lora
}

func randomParams(seed uint64, n int) []float32 {
	params := make([]float32, n)
	gauss.New(seed, "test").Fill(params, 0.1)
	return params
}

// randomPrefix returns prompts for all attention sublayers, or only for those of the decoder.
func randomPrefix(cfg Config, length int, decoder bool) *adapter.Prefix {
	x := &adapter.Prefix{Length: length}
	for i, a := range cfg.Info().Attention {
		if a.Decoder || !decoder {
			rows := randomParams(uint64(i), length*cfg.DModel)
			x.Layers = append(x.Layers, adapter.LayerPrompt{Name: a.Name, Embeddings: rows})
		}
	}
	return x
}

func TestAdapterGradientsAgainstFiniteDifferences(t *testing.T) {
	for name, c := range map[string]struct {
		gated, lora, head, multi, prefix bool
		rows                             int
	}{
		"lora":                  {lora: true},
		"gated lora":            {lora: true, gated: true},
		"head":                  {head: true},
		"prompt and head":       {head: true, rows: 2},
		"prefix and head":       {head: true, prefix: true},
		"prompt and prefix":     {prefix: true, gated: true, rows: 2},
		"all with multi labels": {lora: true, gated: true, head: true, multi: true, rows: 2},
	} {
		t.Run(name, func(t *testing.T) {
			m, lora := adapted(t, c.gated)
			pairs := oddPairs()
			d := m.cfg.DModel
			var conf adapter.Config
			if c.lora {
				conf.LoRA = lora
			}

			if c.head {
				if c.lora {
					conf.LoRA, _ = m.cfg.Info().LoRA(lora.Rank, lora.Alpha, lora.Targets, false)
				}
				conf.Head = &adapter.HeadConfig{Classes: 3, Dim: d, MultiLabel: c.multi}
				conf.Head.ClassWeights = []float64{2, 1, 0.5}
				for i := range pairs {
					pairs[i].Target = []int32{int32(i % 3)}
					if c.multi {
						pairs[i].Target = []int32{0, 2}[:i%3]
					}
				}
			}

			var prefix *adapter.Prefix
			if c.prefix {
				prefix = randomPrefix(m.cfg, 2, false)
			}
			params := randomParams(1, c.rows*d+prefix.Size()+conf.LoRA.Size()+conf.Head.Size())

			run := func() (sum float64, grad []float32) {
				w := adapter.Weights{Prompt: params[:c.rows*d], LoRA: conf.LoRA.View(params[c.rows*d:])}
				if c.prefix { // Models cache a prefix by address.
					w.Prefix = &adapter.Prefix{Length: 2, Layers: slices.Clone(prefix.Layers)}
					for i := range w.Prefix.Layers {
						w.Prefix.Layers[i].Embeddings = params[(c.rows+2*i)*d:][:2*d]
					}
				}

				w.Head = conf.Head.View(params[len(params)-conf.Head.Size():])
				losses := make([]float64, len(pairs))
				grad, err := m.gradient(w, pairs, losses)
				require.NoError(t, err)
				for _, l := range losses {
					sum += l
				}

				return sum, grad
			}

			_, grad := run()
			for i := len(params) - 1; i >= 0; i -= 1 + len(params)/100 {
				v := params[i]
				hi := v + 1e-6
				lo := v - 1e-6
				params[i] = hi
				up, _ := run()
				params[i] = lo
				down, _ := run()
				params[i] = v
				want := (up - down) / (float64(hi) - float64(lo))
				assert.Lessf(t, math.Abs(float64(grad[i])-want), 2e-6*max(1, math.Abs(want)),
					"parameter %d: got %v, want %v", i, grad[i], want)
			}
		})
	}
}

func TestQueriesWithDifferentAdaptersAreIndependent(t *testing.T) {
	m, lora := adapted(t, true)
	a := lora.View(randomParams(1, lora.Size()))
	b := lora.View(randomParams(2, lora.Size()))
	conf := &adapter.HeadConfig{Classes: 3, Dim: m.cfg.DModel}

	head := conf.View(randomParams(3, conf.Size()))
	p := oddPairs()[0]
	all := randomPrefix(m.cfg, 2, false)
	decoder := randomPrefix(m.cfg, 3, true)
	var queries []Query

	for _, w := range []adapter.Weights{
		{LoRA: a}, {}, {LoRA: b}, {LoRA: a, Head: head}, {Head: head},
		{Prefix: all}, {Prefix: decoder}, {}, {Prefix: all, Head: head},
	} {
		queries = append(queries, Query{Adapter: w, Source: p.Source, Targets: [][]int32{p.Target}, MaxNew: 3})
	}

	together, err := m.Infer(queries)
	require.NoError(t, err)
	for i, got := range together {
		fresh, _ := adapted(t, true)
		want, err := fresh.Infer(queries[i : i+1])
		require.NoErrorf(t, err, "query %d", i)
		assert.Equalf(t, want[0], got, "query %d", i)

		if i > 0 {
			assert.Falsef(t, slices.Equal(got.Losses, together[i-1].Losses),
				"queries %d and %d have equal losses despite different adapters", i-1, i)
		}
	}
}
