package t5

import "math"

// planner decides how a call is computed. It estimates activation memory, splits the call into
// passes that fit, and chooses the cross-attention algorithm for each example.
type planner struct {
	cfg         Config
	opt         Options
	largestPass int // number of examples in the largest pass since the last HalveMaxElems
}

// MaxElems returns the current value of Options.MaxElems.
func (m *Model) MaxElems() int { return m.plan.opt.MaxElems }

// SetMaxElems replaces Options.MaxElems.
func (m *Model) SetMaxElems(n int) { m.plan.opt.MaxElems = n }

// HalveMaxElems halves the limit after an out-of-memory error. It returns false if passes cannot
// get smaller.
func (m *Model) HalveMaxElems() bool {
	if m.plan.largestPass <= 1 || m.plan.opt.MaxElems == 0 {
		return false
	}
	m.plan.largestPass = 0
	m.plan.opt.MaxElems = max(m.plan.opt.MaxElems/2, 1)
	return true
}

// pairElems estimates the activation elements of a pair with a prompt of length c.
func (pl *planner) pairElems(c int, p Pair, train bool) int {
	cfg := pl.cfg
	source, target := c+len(p.Source), len(p.Target)
	perTarget, perSource := 2*cfg.inner(), 2*cfg.inner() // cross-attention in one layer
	if pl.absorbs(source, max(target, 1)) {
		perTarget, perSource = perTarget+cfg.NumHeads*(2*cfg.DModel+1), 0
	}
	encoder := 2*cfg.DModel + 4*cfg.inner() + cfg.NumHeads + 2 + cfg.savedHidden()
	decoder := 3*cfg.DModel + 4*cfg.inner() + 2*cfg.NumHeads + 3 + cfg.savedHidden() + perTarget
	encoderLayers, decoderLayers := cfg.NumLayers, cfg.NumDecoderLayers
	if !train {
		encoderLayers, decoderLayers = 2, 2 // Only two layers are live at a time.
	}
	return source*(encoderLayers*encoder+decoderLayers*perSource+perSource+pl.scratchElems()) +
		target*(decoderLayers*decoder+perTarget+pl.scratchElems()+cfg.VocabSize)
}

// microBatchesAtOnce returns how many gradient accumulators for a prompt of length c fit in an
// additional quarter of Options.MaxElems. It is at least 1.
func (pl *planner) microBatchesAtOnce(c int) int {
	if pl.opt.MaxElems == 0 || c == 0 {
		return math.MaxInt
	}
	return max(1, pl.opt.MaxElems/4/(c*(pl.cfg.DModel+3*pl.cfg.inner())))
}

// decodingElems estimates the activation elements of one decoding step of a query.
func (pl *planner) decodingElems(q Query) int {
	perBeam := pl.pairElems(0, Pair{Target: make([]int32, 1)}, false) + 6*pl.cfg.NumHeads*pl.cfg.DModel
	if q.Search != nil { // Add the logits in float64 and a copy of one layer's KV cache.
		perBeam += 2*pl.cfg.VocabSize + q.MaxNew*2*pl.cfg.inner()
	}
	return q.beams() * perBeam
}

// cacheElems returns the size of a session's caches with the given row counts.
func (c Config) cacheElems(encRows, kvRows int) int {
	return encRows*c.DModel + kvRows*c.NumDecoderLayers*2*c.inner()
}

// scratchElems estimates the elements per row other than saved activations: embeddings, the final
// norm's input and output, the pending delta, two gradients and sublayer temporaries.
func (pl *planner) scratchElems() int {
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

// passEnd returns the end of the pass that starts at item lo of n. It uses as few passes as the
// limit allows and balances their sizes. A pass has at least one item.
func (pl *planner) passEnd(lo, n int, size func(i int) int) int {
	limit := pl.opt.MaxElems
	if limit == 0 {
		pl.largestPass = max(pl.largestPass, n-lo)
		return n
	}
	all, passes, pass := 0, 1, 0
	for i := lo; i < n; i++ {
		s := size(i)
		if all += s; pass > 0 && pass+s > limit {
			passes, pass = passes+1, 0
		}
		pass += s
	}
	even := min(limit, (all+passes-1)/passes)
	hi, total := lo+1, size(lo)
	for ; hi < n; hi++ {
		s := size(hi)
		if 2*total+s > 2*even || total+s > limit {
			break
		}
		total += s
	}
	pl.largestPass = max(pl.largestPass, hi-lo)
	return hi
}

// absorbs reports whether absorption needs fewer FLOPs for the given source and target lengths. The
// choice depends only on the example and always counts the backward pass, so a loss is bitwise
// identical in any batch, with or without gradients.
func (pl *planner) absorbs(source, target int) bool {
	if pl.opt.NoAbsorption {
		return false
	}
	e, inner, heads := pl.cfg.DModel, pl.cfg.inner(), pl.cfg.NumHeads
	// Attention has two forward matmuls and five backward, including the recomputed scores.
	absorbed := 7*target*heads*source*e + 4*target*inner*e
	direct := 7*target*inner*source + 4*source*inner*e
	return absorbed < direct
}

// absorbSteps returns how many tokens to decode with absorption before switching to a KV cache. At
// that point the accumulated overhead equals the cost of the projection, so decoding costs at most
// twice the optimum for any output length.
func (pl *planner) absorbSteps() int {
	if pl.opt.NoAbsorption {
		return 0
	}
	e, d := pl.cfg.DModel, pl.cfg.DKV
	if e <= d {
		return int(^uint(0) >> 1)
	}
	return d * e / (e - d)
}
