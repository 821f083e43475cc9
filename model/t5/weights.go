package t5

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// Weights provides the tensors of a checkpoint under their Transformers names.
type Weights interface {
	// Float32 returns a tensor's elements, row-major, or an error if it is missing or has another
	// shape.
	Float32(name string, shape ...int) ([]float32, error)
	Has(name string) bool
}

// rmsNorm is the weight [d_model] of an RMSNorm layer.
type rmsNorm struct {
	weight engine.NormWeight
	grad   engine.Tensor // [1, d_model] gradient accumulator; nil if the weight is frozen
}

// selfAttention holds query, key and value projections as one weight [3·inner, d_model].
type selfAttention struct {
	bias     engine.Bias   // shared by all layers of a stack, except in UMT5
	biasGrad engine.Tensor // [heads, distances] gradient accumulator; nil if the bias is frozen
	norm     rmsNorm
	qkv      projection
	o        projection
}

// crossAttention holds the query projection and a fused key-value projection [2·inner, d_model]. k
// and v are per-head copies for absorption, or nil if it is disabled.
type crossAttention struct {
	norm rmsNorm
	q    projection
	kv   projection
	k, v engine.Heads
	o    projection
}

// feedForward holds the MLP weights. wi is [d_ff, d_model] for ReLU and [2·d_ff, d_model] for a
// gated activation.
type feedForward struct {
	norm rmsNorm
	wi   projection
	wo   projection
}

type encoderLayer struct {
	self selfAttention
	ff   feedForward
}

type decoderLayer struct {
	self  selfAttention
	cross crossAttention
	ff    feedForward
}

// loader reads weights into an engine and keeps the first error.
type loader struct {
	eng engine.Engine
	cfg Config
	opt Options
	w   Weights
	err error
}

func (l *loader) tensor(name string, shape ...int) []float32 {
	if l.err != nil {
		return nil
	}
	data, err := l.w.Float32(name, shape...)
	if err != nil {
		l.err = err
	}
	return data
}

func (l *loader) norm(name string) rmsNorm {
	w := l.tensor(name, l.cfg.DModel)
	if l.err != nil {
		return rmsNorm{}
	}
	g, err := l.eng.NewNormWeight(w)
	l.keep(name, err)
	return rmsNorm{weight: g}
}

// linear stacks the named weights, each [out, in].
func (l *loader) linear(out, in int, sparse bool, names ...string) projection {
	spec := engine.LinearSpec{In: in, SparseInput: sparse}
	for _, name := range names {
		spec.Weights = append(spec.Weights, l.tensor(name, out, in))
	}
	if l.err != nil {
		return projection{}
	}
	lin, err := l.eng.NewLinear(spec)
	l.keep(names[0], err)
	return projection{weight: lin}
}

// heads loads a projection in the per-head layout.
func (l *loader) heads(name string) engine.Heads {
	w := l.tensor(name, l.cfg.inner(), l.cfg.DModel)
	if l.err != nil {
		return nil
	}
	h, err := l.eng.NewHeads(l.cfg.NumHeads, l.cfg.DModel, w)
	l.keep(name, err)
	return h
}

func (l *loader) keep(name string, err error) {
	if err != nil && l.err == nil {
		l.err = fmt.Errorf("load %s: %w", name, err)
	}
}

func (l *loader) selfAttention(prefix string) selfAttention {
	inner, d := l.cfg.inner(), l.cfg.DModel
	a := prefix + "SelfAttention."
	return selfAttention{
		norm: l.norm(prefix + "layer_norm.weight"),
		qkv:  l.linear(inner, d, false, a+"q.weight", a+"k.weight", a+"v.weight"),
		o:    l.linear(d, inner, false, a+"o.weight"),
	}
}

func (l *loader) crossAttention(prefix string) crossAttention {
	inner, d := l.cfg.inner(), l.cfg.DModel
	a := prefix + "EncDecAttention."
	w := crossAttention{
		norm: l.norm(prefix + "layer_norm.weight"),
		q:    l.linear(inner, d, false, a+"q.weight"),
		kv:   l.linear(inner, d, false, a+"k.weight", a+"v.weight"),
		o:    l.linear(d, inner, false, a+"o.weight"),
	}
	if !l.opt.NoAbsorption {
		w.k, w.v = l.heads(a+"k.weight"), l.heads(a+"v.weight")
	}
	return w
}

func (l *loader) feedForward(prefix string) feedForward {
	d, f := l.cfg.DModel, l.cfg.DFF
	a := prefix + "DenseReluDense."
	ff := feedForward{norm: l.norm(prefix + "layer_norm.weight")}
	if l.cfg.gated() {
		ff.wi = l.linear(f, d, false, a+"wi_0.weight", a+"wi_1.weight")
		ff.wo = l.linear(d, f, false, a+"wo.weight")
	} else {
		ff.wi = l.linear(f, d, false, a+"wi.weight")
		ff.wo = l.linear(d, f, true, a+"wo.weight")
	}
	return ff
}

// bias returns a layer's relative position bias. Except in UMT5, all layers of a stack share the
// first layer's.
func (l *loader) bias(stack string, layer int, first engine.Bias) engine.Bias {
	if layer > 0 && !l.cfg.LayerBiases {
		return first
	}
	name := fmt.Sprintf("%s.block.%d.layer.0.SelfAttention.relative_attention_bias.weight", stack, layer)
	table := l.tensor(name, l.cfg.RelativeBuckets, l.cfg.NumHeads)
	if l.err != nil {
		return nil
	}
	b, err := newBias(l.eng, l.cfg, table, stack == "encoder")
	l.keep(name, err)
	return b
}

// tableAliases are the other names under which checkpoints store shared.weight.
var tableAliases = []string{"encoder.embed_tokens.weight", "decoder.embed_tokens.weight"}

// checkTables rejects a checkpoint whose encoder and decoder embeddings differ.
func checkTables(cfg Config, w Weights) error {
	name := tableName(w)
	for _, alias := range tableAliases {
		if alias == name || !w.Has(alias) {
			continue
		}
		table, err := w.Float32(name, cfg.VocabSize, cfg.DModel)
		if err != nil {
			return err
		}
		other, err := w.Float32(alias, cfg.VocabSize, cfg.DModel)
		if err != nil {
			return err
		}
		if !slices.Equal(table, other) {
			return fmt.Errorf("tensors %s and %s differ; separate encoder and decoder embeddings are not supported",
				name, alias)
		}
	}
	return nil
}

// unusedBias appears in published T5 v1.0 checkpoints but is never used. Transformers also ignores
// it.
const unusedBias = "decoder.block.0.layer.1.EncDecAttention.relative_attention_bias.weight"

// CheckNames rejects a checkpoint that has tensors not described by its config.json.
func CheckNames(cfg Config, names []string) error {
	known := map[string]bool{unusedBias: true}
	for _, p := range cfg.Parameters(false) {
		known[p.Name] = true
	}
	for _, alias := range tableAliases {
		known[alias] = true
	}
	var left []string
	for _, name := range names {
		if !known[name] {
			left = append(left, name)
		}
	}
	if len(left) == 0 {
		return nil
	}
	more := " is"
	if len(left) > 1 {
		more = fmt.Sprintf(" and %d others are", len(left)-1)
	}
	return fmt.Errorf("tensor %s%s unexpected; check that config.json matches the weights",
		left[0], more)
}

// tableName returns the name under which w stores the embedding table.
func tableName(w Weights) string {
	name := "shared.weight"
	for _, alias := range tableAliases {
		if !w.Has(name) && w.Has(alias) {
			name = alias
		}
	}
	return name
}

// embedding loads the embedding table and the output projection. As in Transformers, they are tied
// unless the checkpoint contains lm_head.
func (l *loader) embedding() (engine.Table, projection) {
	if l.err == nil {
		l.err = checkTables(l.cfg, l.w)
	}
	name := tableName(l.w)
	w := l.tensor(name, l.cfg.VocabSize, l.cfg.DModel)
	if l.err != nil {
		return nil, projection{}
	}
	table, err := l.eng.NewTable(l.cfg.VocabSize, l.cfg.DModel, w)
	l.keep(name, err)
	if l.err != nil {
		return nil, projection{}
	}
	if l.w.Has("lm_head.weight") {
		return table, l.linear(l.cfg.VocabSize, l.cfg.DModel, false, "lm_head.weight")
	}
	head, err := l.eng.TableLinear(table)
	l.keep(name, err)
	return table, projection{weight: head}
}
