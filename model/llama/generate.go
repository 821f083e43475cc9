package llama

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// cache implements nn.Cache. It uses only KV rows, which a sequence divides equally among its
// beams. A beam's rows hold the prompt, the source and the generated tokens.
//
// Prefill returns no logits, so scoring and decoding start by running the source's last token
// again.
type cache struct {
	*network
	kv []engine.Tensor // [KV rows, 2·kv] for each layer
}

// NewCache implements nn.Generator.
func (m *network) NewCache(ws engine.Workspace, _, kvRows int) nn.Cache {
	c := &cache{network: m}
	for range m.layers {
		c.kv = append(c.kv, ws.Tensor(engine.Narrow, kvRows, 2*m.cfg.kv()))
	}
	return c
}

// CacheElems implements nn.Generator.
func (m *network) CacheElems(_, kvRows int) int { return kvRows * m.cfg.Layers * 2 * m.cfg.kv() }

// PlanSequence implements nn.Generator.
func (m *network) PlanSequence(c int, q nn.Query) nn.SequencePlan {
	context := c + len(q.Source)
	// step estimates a step that computes the logits of n tokens from copies of the context.
	step := func(n, copies int) int {
		return m.Elems(0, nn.Pair{Target: make([]int32, n)}, nn.Mode{}) + copies*m.CacheElems(0, context)/m.cfg.Layers
	}
	longest, total := 0, 0
	for _, t := range q.Targets {
		longest, total = max(longest, len(t)), total+len(t)
	}
	prefill := m.Elems(c, nn.Pair{Source: make([]int32, context)}, nn.Mode{}) + m.CacheElems(0, c)
	score := step(max(longest, min(total, nn.ScoredTokens)), min(len(q.Targets), nn.ScoredTokens))
	decode := step(q.Beams(), 0) + q.Beams()*m.CacheElems(0, context+q.MaxNew)/m.cfg.Layers // See Reorder.
	return nn.SequencePlan{KVRows: q.Beams() * (context + q.MaxNew), StepElems: max(prefill, score, decode)}
}

// past returns the rows of a beam that precede the input of the next step.
func past(q *nn.Sequence, beam int) engine.Span {
	rows := q.KVRows.Len / q.Query.Beams()
	return engine.Span{Start: q.KVRows.Start + beam*rows, Len: rows - q.Query.MaxNew - 1 + q.Position}
}

func lastSourceToken(q *nn.Sequence) []int32 { return q.Query.Source[len(q.Query.Source)-1:] }

func (c *cache) Prefill(in *nn.Input, sequences []*nn.Sequence) {
	b := &batch{context: c.promptContext(in)}
	var rows []int32
	for i, q := range sequences {
		prompt, source := split(in, i)
		c.add(b, prompt, source)
		rows = nn.AppendRows(rows, engine.Span{Start: q.KVRows.Start, Len: in.Spans[i].Len})
	}
	index := c.Batch.Index(rows)
	b.keep = func(layer int, keys engine.Tensor) { c.Engine.ScatterRows(c.kv[layer], keys, index) }
	c.forward(b, nil)
}

func (c *cache) Score(sequences []*nn.Sequence) engine.Tensor {
	b := &batch{context: c.kv}
	for _, q := range sequences {
		for _, t := range q.NextTargets() {
			c.add(b, past(q, 0), lastSourceToken(q), t[:len(t)-1])
		}
	}
	return c.allLogits(b)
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
	return c.allLogits(b)
}

// allLogits returns the logits of every token of a batch.
func (c *cache) allLogits(b *batch) engine.Tensor {
	x, _ := c.forward(b, nil)
	logits, _ := c.logits(x, nn.AppendRows(nil, engine.Span{Len: len(b.ids)}))
	return logits
}

func (c *cache) Reorder(q *nn.Sequence, parents []int) {
	filled := func(beam int) engine.Span {
		rows := past(q, beam)
		rows.Len++ // Next has added the current position.
		return rows
	}
	var from, to []int32
	for beam, parent := range parents {
		if beam != parent {
			from, to = nn.AppendRows(from, filled(parent)), nn.AppendRows(to, filled(beam))
		}
	}
	for i := 0; from != nil && i < len(c.kv); i++ {
		c.Poll()
		c.Tmp.Reset()
		c.Engine.ScatterRows(c.kv[i], c.Gather(c.Tmp, c.kv[i], from), c.Tmp.Index(to))
	}
}
