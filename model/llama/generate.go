package llama

import (
	"slices"
	"weak"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// cache implements nn.Cache. It uses only KV rows, which a sequence divides equally among its
// beams. A beam's rows hold the per-layer prompts, the prompt, the source and the generated tokens.
//
// Prefill leaves the source's last token to scoring and decoding. It copies the keys and values
// that an earlier sequence has in common with a new one, even if that sequence has ended. They are
// bitwise identical to recomputed ones.
type cache struct {
	*network
	kv     []engine.Tensor // [KV rows, 2·kv] for each layer
	starts []start         // the prefilled sequences whose rows have not been overwritten
}

// start describes the prefilled rows of a sequence.
type start struct {
	adapter adapterID
	tokens  []int32 // the source without its last token
	rows    []int32 // the KV row that holds each position
}

// adapterID identifies the immutable parts of an adapter by their addresses, without keeping
// them in memory.
type adapterID struct {
	prompt weak.Pointer[float32]
	size   int
	prefix weak.Pointer[adapter.Prefix]
	lora   weak.Pointer[adapter.LoRA]
}

// startOf returns the start of a sequence in its own rows.
func startOf(q *nn.Sequence) start {
	w := q.Query.Adapter
	id := adapterID{size: len(w.Prompt), prefix: weak.Make(w.Prefix), lora: weak.Make(w.LoRA)}
	if id.size > 0 {
		id.prompt = weak.Make(&w.Prompt[0])
	}
	prefilled := q.Query.Source[:len(q.Query.Source)-1]
	return start{adapter: id, tokens: slices.Clone(prefilled), rows: nn.AppendRows(nil, past(q, 0))}
}

// common returns the rows of the most positions that s has in common with any of the others.
func (s start) common(others []start) (rows []int32) {
	for _, o := range others {
		if o.adapter != s.adapter {
			continue
		}
		promptRows := len(s.rows) - len(s.tokens)
		n := promptRows + len(nn.CommonPrefix(s.tokens, o.tokens))
		if n > len(rows) {
			rows = o.rows[:n]
		}
	}
	return rows
}

// overlaps reports whether q's part of the cache includes any row of s, which must have one.
func (s start) overlaps(q *nn.Sequence) bool {
	first := int(s.rows[0])
	return first < q.KVRows.Start+q.KVRows.Len && q.KVRows.Start < first+len(s.rows)
}

// NewCache implements nn.Generator.
func (m *network) NewCache(ws engine.Workspace, _, kvRows int) nn.Cache {
	c := &cache{network: m}
	for range m.layers {
		c.kv = append(c.kv, ws.Tensor(engine.Narrow, kvRows, 2*m.cfg.kv()))
	}
	return c
}

// Invalidate implements nn.ReusingCache.
func (c *cache) Invalidate() { c.starts = nil }

// CacheElems implements nn.Generator.
func (m *network) CacheElems(_, kvRows int) int { return kvRows * m.cfg.Layers * 2 * m.cfg.kv() }

// PlanSequence implements nn.Generator.
func (m *network) PlanSequence(c int, q nn.Query) nn.SequencePlan {
	context := q.Adapter.Prefix.Len() + c + len(q.Source)
	layerCopy := m.CacheElems(0, context) / m.cfg.Layers // This is one layer's copy of the context.
	// step estimates a step that computes the logits of n tokens from copies of the context.
	step := func(n, copies int) int {
		return m.Elems(0, nn.Pair{Target: make([]int32, n)}, nn.Mode{}) + copies*layerCopy
	}

	longest, total := 0, 0
	for _, t := range q.Targets {
		longest = max(longest, len(t))
		total += len(t)
	}

	prefill := m.Elems(0, nn.Pair{Source: make([]int32, context)}, nn.Mode{}) + layerCopy
	tokensPerStep := max(longest, min(total, nn.ScoredTokens))
	targetsPerStep := min(len(q.Targets), nn.ScoredTokens)
	score := step(tokensPerStep, targetsPerStep)

	// Decoding keeps all logits, and reordering the beams copies the rows of one layer.
	decode := q.Beams() * (step(1, 0) + m.CacheElems(0, context+q.MaxNew)/m.cfg.Layers)
	return nn.SequencePlan{KVRows: q.Beams() * (context + q.MaxNew), StepElems: max(prefill, score, decode)}
}

// past returns the rows of a beam that precede the input of the next step.
func past(q *nn.Sequence, beam int) engine.Span {
	rows := q.KVRows.Len / q.Query.Beams()
	return engine.Span{Start: q.KVRows.Start + beam*rows, Len: rows - q.Query.MaxNew - 1 + q.Position}
}

func lastSourceToken(q *nn.Sequence) []int32 { return q.Query.Source[len(q.Query.Source)-1:] }

// rowCopy is a list of rows to copy within the cache.
type rowCopy struct{ from, to []int32 }

func (r *rowCopy) add(from, to []int32) {
	r.from = append(r.from, from...)
	r.to = append(r.to, to[:len(from)]...)
}

// copyRows reads all rows before it writes any.
func (c *cache) copyRows(kv engine.Tensor, r rowCopy) {
	if len(r.from) > 0 {
		c.Engine.ScatterRows(kv, c.Gather(c.Tmp, kv, r.from), c.Tmp.Index(r.to))
	}
}

func (c *cache) Prefill(in *nn.Input, sequences []*nn.Sequence) {
	var cached, computed rowCopy // copies from earlier passes, and from the runs of this one
	var starts, sources []start  // The rows of sources are not the result of a copy in this pass.
	var prefixed []start
	b := &batch{prompt: in.Prompt.X, context: c.kv, inPlace: true}
	for i, q := range sequences {
		s := startOf(q)
		source := s
		known := q.Query.Adapter.Prefix.Len()
		old := s.common(c.starts)
		fresh := s.common(sources)
		switch {
		case len(fresh) > len(old):
			computed.add(fresh, s.rows)
			source.rows = slices.Concat(fresh, s.rows[len(fresh):])
			known = len(fresh)
		case len(old) > 0:
			cached.add(old, s.rows)
			known = len(old)
		case known > 0:
			prefixed = append(prefixed, s)
		}

		end := in.Spans[i].Start + in.Spans[i].Len - 1
		if known < len(s.rows) {
			missing := len(s.rows) - known
			c.add(b, engine.Span{Start: q.KVRows.Start, Len: known}, in.IDs[end-missing:end])
		}

		starts = append(starts, s)
		sources = append(sources, source)
	}

	// This loop must not poll, because a step that preempts it could overwrite the cached rows.
	for layer, kv := range c.kv {
		c.Tmp.Reset()
		c.copyRows(kv, cached)
		for _, s := range prefixed {
			keys, _ := c.prefixKeys(c.Tmp, layer, s.adapter.prefix.Value())
			c.Engine.ScatterRows(kv, keys, c.Tmp.Index(s.rows[:keys.Rows()]))
		}
		if b.ids == nil {
			c.copyRows(kv, computed)
		}
	}

	c.starts = slices.DeleteFunc(c.starts, func(s start) bool {
		return len(s.rows) == 0 || slices.ContainsFunc(sequences, s.overlaps)
	})

	b.keep = func(kv engine.Tensor) { c.copyRows(kv, computed) }
	if b.ids != nil {
		c.forward(b, nil)
	}
	c.starts = append(c.starts, starts...)
}

func (c *cache) Score(sequences []*nn.Sequence) (engine.Tensor, []int32) {
	b := &batch{context: c.kv}
	for _, q := range sequences {
		for _, t := range q.NextTargets() {
			c.add(b, past(q, 0), lastSourceToken(q), t[:len(t)-1])
		}
	}
	return c.hidden(b), nn.AppendRows(nil, engine.Span{Len: len(b.ids)})
}

func (c *cache) Next(sequences []*nn.Sequence) engine.Tensor {
	b := &batch{context: c.kv, inPlace: true}
	for _, q := range sequences {
		for beam := range q.Beams() {
			last := lastSourceToken(q)
			if q.Position > 0 {
				last = []int32{q.LastToken(beam)}
			}
			c.add(b, past(q, beam), last)
		}
	}
	return c.hidden(b)
}

// hidden returns the final hidden state of every token of a batch.
func (c *cache) hidden(b *batch) engine.Tensor {
	x, _ := c.forward(b, nil)
	return c.finalNorm(x, nn.AppendRows(nil, engine.Span{Len: len(b.ids)})).Y
}

func (c *cache) Layers() []engine.Tensor { return c.kv }

func (c *cache) BeamRows(q *nn.Sequence, beam int) engine.Span {
	rows := past(q, beam)
	rows.Len++
	return rows
}
