package t5

import (
	"math"

	"github.com/dptune/dpt/model/nn"
)

// planner estimates activation memory and chooses the cross-attention algorithm for each example.
type planner struct {
	cfg          *Config
	noAbsorption bool
}

// plan returns the planner for a pass. Absorption bypasses the key and value projections, so an
// adapter that needs them, LoRA or a prefix, disables it.
func (m *network) plan(projects bool) planner { return planner{&m.cfg, m.opt.NoAbsorption || projects} }

func (m *network) planQuery(q *nn.Query) planner { return m.plan(needsProjection(q.Mode())) }

// needsProjection reports whether the adapter rules out weight absorption.
func needsProjection(mode nn.Mode) bool { return mode.LoRA || mode.Prefix }

// Pairs that use absorption run before the others.
const (
	absorbedGroup = iota
	projectedGroup
)

// Group implements nn.Generator.
func (m *network) Group(c int, p nn.Pair) int {
	if m.plan(m.HasLoRA()).absorbs(c+len(p.Source), len(p.Target)) {
		return absorbedGroup
	}
	return projectedGroup
}

// Elems implements nn.Network.
func (m *network) Elems(c int, p nn.Pair, mode nn.Mode) int {
	cfg := &m.cfg
	elems := m.plan(needsProjection(mode) && len(p.Target) > 0).pairElems(c, p, mode.Train)
	if mode.Train && mode.LoRA { // The inputs of linear layers are saved too.
		perSourceRow := cfg.NumLayers * (2*cfg.DModel + cfg.DFF)
		perTargetRow := cfg.NumDecoderLayers * (3*cfg.DModel + cfg.DFF)
		elems += (c+len(p.Source))*perSourceRow + len(p.Target)*perTargetRow
	}
	return elems
}

// PlanSequence implements nn.Generator.
func (m *network) PlanSequence(c int, q nn.Query) nn.SequencePlan {
	pl := m.planQuery(&q)
	s := nn.SequencePlan{SourceRows: c + len(q.Source), KVRows: q.Beams() * q.MaxNew, Group: projectedGroup}
	if q.MaxNew > pl.absorbSteps() {
		s.KVRows += s.SourceRows
	}

	longest, total := 0, 0
	for _, t := range q.Targets {
		longest = max(longest, len(t))
		total += len(t)
	}

	if longest > 0 && pl.absorbs(s.SourceRows, longest) {
		s.Group = absorbedGroup
	}

	tokensPerStep := max(longest, min(total, nn.ScoredTokens))
	scored := nn.Pair{Source: q.Source, Target: make([]int32, tokensPerStep)}
	s.StepElems = max(pl.pairElems(c, scored, false), pl.decodingElems(q))
	return s
}

// CacheElems implements nn.Generator.
func (m *network) CacheElems(sourceRows, kvRows int) int {
	return sourceRows*m.cfg.DModel + kvRows*m.cfg.NumDecoderLayers*2*m.cfg.inner()
}

// pairElems estimates the activation elements of a pair with a prompt of length c.
func (pl planner) pairElems(c int, p nn.Pair, train bool) int {
	cfg := pl.cfg
	source := c + len(p.Source)
	target := len(p.Target)

	// These are the elements of one layer's cross-attention for each token.
	perTarget := 2 * cfg.inner()
	perSource := 2 * cfg.inner()
	if pl.absorbs(source, max(target, 1)) {
		perTarget += cfg.NumHeads * (2*cfg.DModel + 1)
		perSource = 0
	}

	encoder := 2*cfg.DModel + 4*cfg.inner() + cfg.NumHeads + 2 + cfg.savedHidden()
	decoder := 3*cfg.DModel + 4*cfg.inner() + 2*cfg.NumHeads + 3 + cfg.savedHidden() + perTarget
	encoderLayers := cfg.NumLayers
	decoderLayers := cfg.NumDecoderLayers
	if !train {
		encoderLayers, decoderLayers = 2, 2 // Only two layers are live at a time.
	}

	sourceRow := encoderLayers*encoder + decoderLayers*perSource + perSource + pl.scratchElems()
	targetRow := decoderLayers*decoder + perTarget + pl.scratchElems() + cfg.VocabSize
	return source*sourceRow + target*targetRow
}

// decodingElems estimates the activation elements of one decoding step of a query.
func (pl planner) decodingElems(q nn.Query) int {
	perBeam := pl.pairElems(0, nn.Pair{Target: make([]int32, 1)}, false) + 6*pl.cfg.NumHeads*pl.cfg.DModel
	if q.Beams() > 1 { // Reordering the beams copies one layer's KV cache.
		perBeam += q.MaxNew * 2 * pl.cfg.inner()
	}
	return q.Beams() * perBeam
}

// scratchElems estimates the elements per row other than saved activations: embeddings, the final
// norm's input and output, the pending delta, two gradients and sublayer temporaries.
func (pl planner) scratchElems() int {
	act := pl.cfg.DFF // feed-forward temporaries in the backward pass
	if pl.cfg.gated() {
		act *= 3
	}
	return 7*pl.cfg.DModel + max(act, 2*pl.cfg.DModel+4*pl.cfg.inner())
}

// savedHidden returns the elements per row saved for the activation's backward pass. ReLU needs
// only one bit per input.
func (c Config) savedHidden() int {
	if c.gated() {
		return 2 * c.DFF
	}
	return (c.DFF + 31) / 32
}

// absorbs reports whether absorption needs fewer FLOPs for the given source and target lengths. The
// choice depends only on the example and always counts the backward pass, so a loss is bitwise
// identical in any batch, with or without gradients.
func (pl planner) absorbs(source, target int) bool {
	if pl.noAbsorption {
		return false
	}
	e := pl.cfg.DModel
	inner := pl.cfg.inner()
	heads := pl.cfg.NumHeads
	// Attention has two forward matmuls and five backward, including the recomputed scores.
	absorbed := 7*target*heads*source*e + 4*target*inner*e
	direct := 7*target*inner*source + 4*source*inner*e
	return absorbed < direct
}

// absorbSteps returns how many tokens to decode with absorption before switching to a KV cache. At
// that point the accumulated overhead equals the cost of the projection, so decoding costs at most
// twice the optimum for any output length.
func (pl planner) absorbSteps() int {
	if pl.noAbsorption {
		return 0
	}
	dModel := pl.cfg.DModel
	dHead := pl.cfg.DKV
	if dModel <= dHead {
		return math.MaxInt
	}
	return dHead * dModel / (dModel - dHead)
}
