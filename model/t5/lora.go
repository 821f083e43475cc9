package t5

import (
	"errors"
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
)

// Base describes the model to an adapter. tied tells whether lm_head is the embedding table.
func (c Config) Base(tied bool) adapter.Base {
	b := adapter.Base{Dim: c.DModel, DefaultTargets: []string{"q", "v"}}
	for _, p := range c.Parameters(tied) {
		b.Parameters += p.Size()
	}
	stack := func(name string, layers int, attentions ...string) (list []adapter.Module) {
		add := func(prefix string, out, in int, names ...string) {
			for _, name := range names {
				list = append(list, adapter.Module{Name: prefix + name, Out: out, In: in})
			}
		}
		for i := range layers {
			for j, attention := range attentions {
				prefix := fmt.Sprintf("%s.block.%d.layer.%d.%s.", name, i, j, attention)
				add(prefix, c.inner(), c.DModel, "q", "k", "v")
				add(prefix, c.DModel, c.inner(), "o")
			}
			prefix := fmt.Sprintf("%s.block.%d.layer.%d.DenseReluDense.", name, i, len(attentions))
			add(prefix, c.DFF, c.DModel, c.inputModules()...)
			add(prefix, c.DModel, c.DFF, "wo")
		}
		return list
	}
	b.Encoder = stack("encoder", c.NumLayers, "SelfAttention")
	b.Decoder = stack("decoder", c.NumDecoderLayers, "SelfAttention", "EncDecAttention")
	return b
}

// inputModules names the linear layers before the feed-forward activation.
func (c Config) inputModules() []string {
	if c.gated() {
		return []string{"wi_0", "wi_1"}
	}
	return []string{"wi"}
}

// module is a linear layer as Transformers names it: some output columns of a fused projection.
type module struct {
	projection *projection
	col        int
	out, in    int
	// byRank holds engine weights that all adapters of a rank share, because engines cannot free them.
	byRank map[int]*lowRank
}

// loraState tracks the LoRA that is attached to a model's projections.
type loraState struct {
	modules  map[string]*module // by name; the map is immutable
	base     Options            // the options that apply without LoRA
	current  *adapter.LoRA
	attached []*lowRank // aligned with current.Modules
	buffer   []float32
}

// indexModules lists the modules to which LoRA can be attached.
func indexModules(m *Model) map[string]*module {
	modules := map[string]*module{}
	d, inner := m.cfg.DModel, m.cfg.inner()
	add := func(p *projection, out, in int, prefix string, names ...string) {
		for i, name := range names {
			modules[prefix+name] = &module{p, i * out, out, in, map[int]*lowRank{}}
		}
	}
	block := func(self *selfAttention, ff *feedForward, prefix, ffLayer string) {
		add(&self.qkv, inner, d, prefix+"0.SelfAttention.", "q", "k", "v")
		add(&self.o, d, inner, prefix+"0.SelfAttention.", "o")
		add(&ff.wi, m.cfg.DFF, d, prefix+ffLayer+".DenseReluDense.", m.cfg.inputModules()...)
		add(&ff.wo, d, m.cfg.DFF, prefix+ffLayer+".DenseReluDense.", "wo")
	}
	for i := range m.encoder {
		block(&m.encoder[i].self, &m.encoder[i].ff, fmt.Sprintf("encoder.block.%d.layer.", i), "1")
	}
	for i := range m.decoder {
		w, prefix := &m.decoder[i], fmt.Sprintf("decoder.block.%d.layer.", i)
		block(&w.self, &w.ff, prefix, "2")
		add(&w.cross.q, inner, d, prefix+"1.EncDecAttention.", "q")
		add(&w.cross.kv, inner, d, prefix+"1.EncDecAttention.", "k", "v")
		add(&w.cross.o, d, inner, prefix+"1.EncDecAttention.", "o")
	}
	return modules
}

// CheckLoRA checks that the model has every module of l, which may be nil, with the same shape.
// Unlike other methods, it is safe for concurrent use.
func (m *Model) CheckLoRA(l *adapter.LoRA) error {
	if l == nil {
		return nil
	}
	for _, f := range l.Modules {
		switch to := m.lora.modules[f.Name]; {
		case to == nil:
			return fmt.Errorf("LoRA module %s is not an attention or feed-forward layer of the model", f.Name)
		case to.out != f.Out || to.in != f.In:
			return fmt.Errorf("LoRA module %s has shape [%d %d], want the model's [%d %d]",
				f.Name, f.Out, f.In, to.out, to.in)
		}
	}
	return nil
}

// SetLoRA applies a valid LoRA to subsequent calls, or removes the current one if l is nil. Queries
// are not affected, because each names its own. While a LoRA is set, the optimizations that bypass
// projections are disabled.
func (m *Model) SetLoRA(l *adapter.LoRA) error {
	s := &m.lora
	if l == s.current {
		return nil
	}
	if err := m.CheckLoRA(l); err != nil {
		return err
	}
	for _, to := range s.modules {
		to.projection.lora = to.projection.lora[:0]
	}
	s.current, s.attached = l, s.attached[:0]
	m.plan.opt.NoAbsorption = s.base.NoAbsorption || l != nil
	m.plan.opt.NoFirstLayer = s.base.NoFirstLayer || l != nil
	if l == nil {
		return nil
	}
	for _, f := range l.Modules {
		if err := s.attach(m.eng, l, f); err != nil {
			return errors.Join(fmt.Errorf("LoRA module %s: %w", f.Name, err), m.SetLoRA(nil))
		}
	}
	return nil
}

// attach adds one module's factors to its projection, uploading them unless the engine has them.
func (s *loraState) attach(eng engine.Engine, l *adapter.LoRA, f adapter.Module) error {
	trainer, ok := eng.(engine.Trainer)
	if !ok {
		return fmt.Errorf("engine %s cannot update weights; use another engine", eng.Name())
	}
	load := func(w *engine.Linear, in int, values []float32) (err error) {
		if *w != nil {
			return trainer.SetLinear(*w, values)
		}
		created, err := eng.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{values}})
		if err == nil {
			*w = created
		}
		return err
	}
	to := s.modules[f.Name]
	if to.byRank[l.Rank] == nil {
		to.byRank[l.Rank] = &lowRank{col: to.col}
	}
	r := to.byRank[l.Rank]
	if r.source != l {
		r.source, s.buffer = nil, appendTransposed(s.buffer[:0], f.B, l.Rank, l.Scale())
		if err := errors.Join(load(&r.a, f.In, f.A), load(&r.b, f.Out, s.buffer)); err != nil {
			return err
		}
		r.source = l
	}
	to.projection.lora, s.attached = append(to.projection.lora, r), append(s.attached, r)
	return nil
}

// beginGradients gives the attached factors zeroed gradient accumulators in ws.
func (s *loraState) beginGradients(eng engine.Engine, ws engine.Workspace) {
	for _, r := range s.attached {
		r.da, r.db = ws.Tensor(engine.Wide, r.a.Out(), r.a.In()), ws.Tensor(engine.Wide, r.b.Out(), r.b.In())
		eng.Zero(r.da)
		eng.Zero(r.db)
	}
}

// endGradients freezes the attached factors again.
func (s *loraState) endGradients() {
	for _, r := range s.attached {
		r.da, r.db = nil, nil
	}
}

// appendGradients appends the gradients of A and B of each module to grad.
func (s *loraState) appendGradients(eng engine.Trainer, grad []float32) ([]float32, error) {
	for i, r := range s.attached {
		f := s.current.Modules[i]
		s.buffer = slices.Grow(s.buffer[:0], len(f.A)+len(f.B))
		da, db := s.buffer[:len(f.A)], s.buffer[len(f.A):len(f.A)+len(f.B)]
		if err := errors.Join(eng.DownloadFloat32(da, r.da), eng.DownloadFloat32(db, r.db)); err != nil {
			return nil, fmt.Errorf("gradient of %s: %w", f.Name, err)
		}
		grad = appendTransposed(append(grad, da...), db, f.Out, s.current.Scale())
	}
	return grad, nil
}

// appendTransposed appends scale·srcᵀ to dst, for a row-major src with the given column count.
func appendTransposed(dst, src []float32, cols int, scale float32) []float32 {
	for j := range cols {
		for i := j; i < len(src); i += cols {
			dst = append(dst, scale*src[i])
		}
	}
	return dst
}
