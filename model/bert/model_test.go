package bert

import (
	"testing"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/meter"
	"github.com/dptune/dpt/model/nn"
)

// TestMemoryEstimates checks that the estimates are tight upper bounds.
func TestMemoryEstimates(t *testing.T) {
	cfg := Config{
		ModelType: "bert", VocabSize: 100, Dim: 32, FF: 128, Layers: 6, Heads: 4, Positions: 512, TokenTypes: 2,
		Eps: 1e-12,
	}
	lora, err := cfg.Info().LoRA(1, 1, []string{adapter.AllLinear}, false)
	if err != nil {
		t.Fatal(err)
	}
	pair := nn.Pair{Source: make([]int32, 300), Target: []int32{0}}
	for _, mode := range []nn.Mode{{}, {Train: true}, {Train: true, LoRA: true}} {
		eng := meter.New(portable.New[float32](1))
		defer eng.Close()
		m, err := nn.New(eng, cfg, Random(1), nn.Options{})
		if err != nil {
			t.Fatal(err)
		}
		w := adapter.Weights{Head: &adapter.Head{Weight: make([]float32, cfg.Dim), Bias: []float32{0}}}
		if mode.Train {
			w.Prompt = make([]float32, cfg.Dim)
		}
		if mode.LoRA {
			w.LoRA = lora.View(lora.Init(1))
		}
		if err := m.LossGrads(w, [][]nn.Pair{{pair}}, [][]float64{{0}}, make([][]float32, 1)); err != nil {
			t.Fatal(err)
		}
		estimate := m.Network().Elems(len(w.Prompt)/cfg.Dim, pair, mode)
		if share := float64(eng.PeakElems()) / float64(estimate); share > 1 || share < 0.8 {
			t.Errorf("%+v retains %d elements, estimated %d", mode, eng.PeakElems(), estimate)
		}
	}
}
