package t5

import "math"

// planner decides how a call is computed. It estimates activation memory, splits the call into
// passes that fit, and chooses the cross-attention algorithm for each example.
type planner struct {
	cfg         Config
	opt         Options
	largestPass int // number of examples in the largest pass since the last HalveMaxElems
}

// MaxElems is Options.MaxElems, or what replaced it.
func (m *Model) MaxElems() int { return m.plan.opt.MaxElems }

// SetMaxElems replaces Options.MaxElems.
func (m *Model) SetMaxElems(n int) { m.plan.opt.MaxElems = n }

// HalveMaxElems halves Options.MaxElems after a call that needed more memory than there is. It
// returns false if that cannot help: each pass had a single item.
func (m *Model) HalveMaxElems() bool {
	if m.plan.largestPass <= 1 || m.plan.opt.MaxElems == 0 {
		return false
	}
	m.plan.largestPass = 0
	m.plan.opt.MaxElems = max(m.plan.opt.MaxElems/2, 1)
	return true
}

// pairElems estimates how many numbers a pair behind c prompt rows keeps in memory during LossGrad
// (train) or Score, so that passes can be bounded.
func (pl *planner) pairElems(c int, p Pair, train bool) int {
	cfg := pl.cfg
	source, target := c+len(p.Source), len(p.Target)
	perTarget, perSource := 2*cfg.inner(), 2*cfg.inner() // cross-attention, of one layer
	if pl.absorbs(source, max(target, 1)) {
		perTarget, perSource = perTarget+cfg.NumHeads*(2*cfg.DModel+1), 0
	}
	encoder := 2*cfg.DModel + 4*cfg.inner() + cfg.NumHeads + 2 + cfg.savedHidden()
	decoder := 3*cfg.DModel + 4*cfg.inner() + 2*cfg.NumHeads + 3 + cfg.savedHidden() + perTarget
	encoderLayers, decoderLayers := cfg.NumLayers, cfg.NumDecoderLayers
	if !train {
		encoderLayers, decoderLayers = 2, 2 // at a time
	}
	return source*(encoderLayers*encoder+decoderLayers*perSource+perSource+pl.scratchElems()) +
		target*(decoderLayers*decoder+perTarget+pl.scratchElems()+cfg.VocabSize)
}

// microBatchesAtOnce is how many micro-batches behind c prompt rows have their gradients summed at
// the same time: the sums take at most a quarter of Options.MaxElems, beside it, unless one alone
// takes more.
func (pl *planner) microBatchesAtOnce(c int) int {
	if pl.opt.MaxElems == 0 || c == 0 {
		return math.MaxInt
	}
	return max(1, pl.opt.MaxElems/4/(c*(pl.cfg.DModel+3*pl.cfg.inner())))
}

// sourceElems is pairElems for a source in Generate with maxNew new tokens.
func (pl *planner) sourceElems(c, source, maxNew int) int {
	cfg := pl.cfg
	rows := c + source
	encoder := 2 * (2*cfg.DModel + 4*cfg.inner() + cfg.NumHeads + 2 + cfg.savedHidden())
	caches := maxNew * cfg.NumDecoderLayers * 2 * cfg.inner()
	if maxNew > pl.absorbSteps() {
		caches += rows * cfg.NumDecoderLayers * 2 * cfg.inner()
	}
	return rows*(encoder+pl.scratchElems()) + caches + cfg.VocabSize + pl.scratchElems() + 4*cfg.NumHeads*cfg.DModel
}

// scratchElems is the memory of a row beside the numbers that its layers save: the embeddings, the
// stack's output and its norm's input, a sublayer's pending output, two gradients, and the current
// sublayer's operands.
func (pl *planner) scratchElems() int {
	act := pl.cfg.DFF // of the feed-forward layer in backward
	if pl.cfg.gated() {
		act *= 3
	}
	return 7*pl.cfg.DModel + max(act, 2*pl.cfg.DModel+4*pl.cfg.inner())
}

// savedHidden is the memory that a row of the feed-forward layer keeps of its activation: with ReLU
// a bit for each input.
func (c Config) savedHidden() int {
	if c.gated() {
		return 2 * c.DFF
	}
	return (c.DFF + 31) / 32
}

// passEnd is the end of a pass that begins with item lo of n. Passes are as few as Options.MaxElems
// allows and, to take the least memory, of about equal size; each has at least one item.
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

// absorbsQuery reports whether the targets of a query behind c prompt rows have their
// cross-attention absorbed: all or none, by the longest.
func (pl *planner) absorbsQuery(c int, q Query) bool {
	longest := 0
	for _, t := range q.Targets {
		longest = max(longest, len(t))
	}
	return longest > 0 && pl.absorbs(c+len(q.Source), longest)
}

// arrangeQueries returns the order in which queries are computed: first those whose targets'
// cross-attention is absorbed.
func (pl *planner) arrangeQueries(prompts [][]float32, queries []Query) []int {
	var absorbed, others []int
	for i, q := range queries {
		if pl.absorbsQuery(len(prompts[q.Prompt])/pl.cfg.DModel, q) {
			absorbed = append(absorbed, i)
		} else {
			others = append(others, i)
		}
	}
	return append(absorbed, others...)
}

// queryElems is pairElems for a query behind c prompt rows.
func (pl *planner) queryElems(c int, q Query) int {
	alone := pl.pairElems(c, Pair{Source: q.Source}, false)
	scored := alone
	for _, t := range q.Targets {
		scored += pl.pairElems(c, Pair{Source: q.Source, Target: t}, false) - alone
	}
	return max(scored, q.beams()*pl.sourceElems(c, len(q.Source), q.MaxNew))
}

// absorbs reports whether the loss of an example computes cross-attention by absorption: whether
// that multiplies less, forward and backward together, for the given numbers of encoder and decoder
// rows. It depends on the example alone, so that the example's bits do, and it counts both passes
// even if there is no backward, so that a loss is the same with and without gradient.
func (pl *planner) absorbs(source, target int) bool {
	if pl.opt.NoAbsorption {
		return false
	}
	e, inner, heads := pl.cfg.DModel, pl.cfg.inner(), pl.cfg.NumHeads
	// Two products in forward, five in backward with the recomputed scores.
	absorbed := 7*target*heads*source*e + 4*target*inner*e
	direct := 7*target*inner*source + 4*source*inner*e
	return absorbed < direct
}

// absorbSteps is the number of tokens decoded by absorption before the encoder's output is
// projected to keys and values. At that point the extra cost of absorption equals the cost of the
// projection, so decoding never costs more than twice the better way, wherever the output ends.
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
