package bert

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine/meter"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
)

// TestMemoryEstimates checks that the estimates are tight upper bounds.
func TestMemoryEstimates(t *testing.T) {
	cfg := Config{
		ModelType: "bert", VocabSize: 100, Dim: 32, FF: 128, Layers: 6, Heads: 4, Positions: 512, TokenTypes: 2,
		Eps: 1e-12,
	}
	lora, err := cfg.Info().LoRA(1, 1, []string{adapter.AllLinear}, false)
	require.NoError(t, err)

	pair := nn.Pair{Source: make([]int32, 300), Target: []int32{0}}
	for _, mode := range []nn.Mode{{}, {Train: true}, {Train: true, LoRA: true}} {
		eng := meter.New(portable.New[float32](1))
		defer eng.Close()

		m, err := nn.New(eng, cfg, Random(1), nn.Options{})
		require.NoError(t, err)
		w := adapter.Weights{Head: &adapter.Head{Weight: make([]float32, cfg.Dim), Bias: []float32{0}}}
		if mode.Train {
			w.Prompt = make([]float32, cfg.Dim)
		}
		if mode.LoRA {
			w.LoRA = lora.View(lora.Init(1))
		}

		require.NoError(t, m.LossGrads(w, [][]nn.Pair{{pair}}, [][]float64{{0}}, make([][]float32, 1)))
		estimate := m.Network().Elems(len(w.Prompt)/cfg.Dim, pair, mode)
		share := float64(eng.PeakElems()) / float64(estimate)
		assert.LessOrEqualf(t, share, 1.0, "%+v, estimated %d", mode, estimate)
		assert.GreaterOrEqualf(t, share, 0.8, "%+v, estimated %d", mode, estimate)
	}
}
