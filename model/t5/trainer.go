package t5

import (
	"errors"
	"fmt"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// Trainer computes gradients for all weights, for full fine-tuning. It disables the optimizations
// that assume frozen weights. It is not safe for concurrent use.
type Trainer struct {
	model *nn.Model
	m     *network
	eng   engine.Trainer
	tied  bool

	slots  []slot
	sums   engine.Workspace // holds the gradient accumulators
	buffer []float32        // host copy of a bias gradient
}

// slot maps a range of the flat weight vector to one engine tensor and its gradient.
type slot struct {
	offset, size int
	sum          engine.Tensor
	set          func(values []float32) error
	// fold converts the accumulator to the parameter layout. It is nil if the layouts match.
	fold func(dst, sum []float32)
}

// NewTrainer implements nn.FineTunable.
func (c Config) NewTrainer(eng engine.Engine, layout []nn.Parameter, weights []float32) (nn.Trainer, error) {
	te, ok := eng.(engine.Trainer)
	if !ok {
		return nil, fmt.Errorf("engine %s does not support weight gradients; use another engine", eng.Name())
	}

	v, err := newVector(layout, weights)
	if err != nil {
		return nil, err
	}

	model, err := nn.New(eng, c, v, nn.Options{NoAbsorption: true, NoFirstLayer: true})
	if err != nil {
		return nil, err
	}

	m := model.Network().(*network)
	m.host.trainTable = true
	m.Trainer = te
	t := &Trainer{model: model, m: m, eng: te, tied: tied(v), sums: eng.NewWorkspace()}
	t.unfreeze(v)

	return t, nil
}

// Model returns the underlying model for inference with the current weights.
func (t *Trainer) Model() *nn.Model { return t.model }

// unfreeze attaches a gradient accumulator to every weight.
func (t *Trainer) unfreeze(v *vector) {
	cfg := t.m.cfg
	m := t.m

	// A fused projection is identified by the name of its first parameter.
	linear := func(p *nn.Linear, name string) {
		set := func(values []float32) error { return t.eng.SetLinear(p.Weight, values) }
		p.Grad = t.slot(v, name, p.Weight.Out(), p.Weight.In(), set)
	}

	norm := func(n *nn.RMSNorm, name string) {
		set := func(values []float32) error { return t.eng.SetNormWeight(n.Weight, values) }
		n.Grad = t.slot(v, name, 1, cfg.DModel, set)
	}

	var biasGrad engine.Tensor // Layers without their own bias share the most recent one.
	self := func(w *nn.SelfAttention, prefix string, bidirectional bool) {
		if p, ok := v.params[prefix+"SelfAttention.relative_attention_bias.weight"]; ok {
			biasGrad = t.biasSlot(p, w.Bias, bidirectional)
		}
		w.BiasGrad = biasGrad
		norm(&w.Norm, prefix+"layer_norm.weight")
		linear(w.QKV, prefix+"SelfAttention.q.weight")
		linear(w.O, prefix+"SelfAttention.o.weight")
	}

	feedForward := func(w *nn.FeedForward, prefix string) {
		wi := "DenseReluDense.wi.weight"
		if cfg.gated() {
			wi = "DenseReluDense.wi_0.weight"
		}
		norm(&w.Norm, prefix+"layer_norm.weight")
		linear(w.Up, prefix+wi)
		linear(w.Down, prefix+"DenseReluDense.wo.weight")
	}

	m.embedGrad = t.slot(v, "shared.weight", cfg.VocabSize, cfg.DModel, func(values []float32) error {
		if t.tied {
			return errors.Join(t.eng.SetTable(m.embed, values), t.eng.SetLinear(m.head.Weight, values))
		}
		return t.eng.SetTable(m.embed, values)
	})

	if t.tied {
		m.head.Grad = m.embedGrad
	} else {
		linear(m.head, "lm_head.weight")
	}

	for i := range m.encoder {
		w := &m.encoder[i]
		p := fmt.Sprintf("encoder.block.%d.layer.", i)
		self(&w.self, p+"0.", true)
		feedForward(&w.ff, p+"1.")
	}

	for i := range m.decoder {
		w := &m.decoder[i]
		p := fmt.Sprintf("decoder.block.%d.layer.", i)
		self(&w.self, p+"0.", false)
		norm(&w.cross.norm, p+"1.layer_norm.weight")
		linear(w.cross.q, p+"1.EncDecAttention.q.weight")
		linear(w.cross.kv, p+"1.EncDecAttention.k.weight")
		linear(w.cross.o, p+"1.EncDecAttention.o.weight")
		feedForward(&w.ff, p+"2.")
	}

	norm(&m.encoderNorm, "encoder.final_layer_norm.weight")
	norm(&m.decoderNorm, "decoder.final_layer_norm.weight")
}

// slot registers rows × cols elements starting at the named parameter and returns their
// accumulator.
func (t *Trainer) slot(v *vector, name string, rows, cols int, set func([]float32) error) engine.Tensor {
	sum := t.sums.Tensor(engine.Wide, rows, cols)
	t.slots = append(t.slots, slot{offset: v.params[name].Offset, size: rows * cols, sum: sum, set: set})
	return sum
}

// biasSlot registers a relative position bias p [buckets, heads]. The engine computes its gradient
// per distance, not per bucket.
func (t *Trainer) biasSlot(p nn.Parameter, b engine.Bias, bidirectional bool) engine.Tensor {
	cfg := t.m.cfg
	buckets := cfg.buckets(bidirectional)
	lo, hi := buckets.Distances()
	span := hi - lo + 1
	sum := t.sums.Tensor(engine.Wide, cfg.NumHeads, span)

	t.slots = append(t.slots, slot{
		offset: p.Offset, size: p.Size(), sum: sum,
		set: func(table []float32) error { return t.eng.SetBias(b, buckets.Expand(table)) },
		fold: func(dst, sum []float32) {
			clear(dst)
			for d := lo; d <= hi; d++ {
				b := buckets.Of(d)
				for h := range cfg.NumHeads {
					dst[b*cfg.NumHeads+h] += sum[h*span+d-lo]
				}
			}
		},
	})

	return sum
}

// Set replaces all weights.
func (t *Trainer) Set(weights []float32) error {
	for _, s := range t.slots {
		if s.offset+s.size > len(weights) {
			return fmt.Errorf("%d weights, want at least %d", len(weights), s.offset+s.size)
		}
		if err := s.set(weights[s.offset : s.offset+s.size]); err != nil {
			return err
		}
	}
	return nil
}

// LossGrad writes each pair's summed token cross-entropy to losses, and the gradient of the total
// with respect to all weights to grad. It runs in a single pass. The result depends only on the
// weights and the ordered pairs.
func (t *Trainer) LossGrad(pairs []nn.Pair, losses []float64, grad []float32) error {
	for _, s := range t.slots {
		if s.offset+s.size > len(grad) {
			return fmt.Errorf("gradient buffer has %d elements, want at least %d", len(grad), s.offset+s.size)
		}
		t.eng.Zero(s.sum)
	}

	err := t.model.LossGrads(adapter.Weights{}, [][]nn.Pair{pairs}, [][]float64{losses}, make([][]float32, 1))
	if err != nil {
		return nn.WithoutIndex(err)
	}

	for _, s := range t.slots {
		dst := grad[s.offset : s.offset+s.size]
		if s.fold == nil {
			if err := t.eng.DownloadFloat32(dst, s.sum); err != nil {
				return fmt.Errorf("gradient: %w", err)
			}
			continue
		}

		t.buffer = append(t.buffer[:0], make([]float32, s.sum.Rows()*s.sum.Cols())...)
		if err := t.eng.DownloadFloat32(t.buffer, s.sum); err != nil {
			return fmt.Errorf("gradient: %w", err)
		}
		s.fold(dst, t.buffer)
	}

	return nil
}
