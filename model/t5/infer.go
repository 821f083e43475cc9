package t5

import (
	"cmp"
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
)

// Query is an inference request: targets to score, text to generate, or both.
type Query struct {
	Prompt  int       // index into the prompts passed to Infer
	Source  []int32   // ends with </s>
	Targets [][]int32 // sequences to score; each ends with </s>
	MaxNew  int       // maximum number of tokens to generate
	Search  *Search   // nil selects greedy decoding

	LoRA *adapter.LoRA // optional
	Head *adapter.Head // if set, classifies the source; Targets and MaxNew are ignored
}

// Reply is the result of a Query.
type Reply struct {
	Losses []float64 // summed token cross-entropy of each target, or -log p of each class of a head
	Output []int32   // generated tokens, without the end-of-sequence token

	Features []float64 // input [d_model] of the head, if any
}

// Infer runs a batch of queries that may use different prompts, encoding each source once. Each
// reply is independent of the other queries, and greedy output is identical to that of Generate.
func (m *Model) Infer(prompts [][]float32, queries []Query) (_ []Reply, err error) {
	defer endInterrupted(&err)
	if err := m.cfg.checkQueries(prompts, queries); err != nil {
		return nil, err
	}
	replies := make([]Reply, len(queries))
	queries = slices.Clone(queries)
	var loras []*adapter.LoRA
	for i, q := range queries {
		if q.Head != nil {
			queries[i].Targets, queries[i].MaxNew = nil, 0
		}
		if !slices.Contains(loras, q.LoRA) {
			loras = append(loras, q.LoRA)
		}
	}
	defer func(before *adapter.LoRA) { err = cmp.Or(err, m.SetLoRA(before)) }(m.lora.current)
	for _, l := range loras {
		if err := m.inferWith(l, prompts, queries, replies); err != nil {
			return nil, err
		}
	}
	m.part("")
	return replies, nil
}

// inferWith runs the queries whose LoRA is l.
func (m *Model) inferWith(l *adapter.LoRA, prompts [][]float32, queries []Query, replies []Reply) error {
	if err := m.SetLoRA(l); err != nil {
		return err
	}
	order := m.plan.arrangeQueries(prompts, queries)
	order = slices.DeleteFunc(order, func(i int) bool { return queries[i].LoRA != l })
	size := func(i int) int {
		return m.plan.queryElems(len(prompts[queries[order[i]].Prompt])/m.cfg.DModel, queries[order[i]])
	}
	for lo, hi := 0, 0; lo < len(order); lo = hi {
		hi = m.plan.passEnd(lo, len(order), size)
		if err := m.inferPass(prompts, queries, order[lo:hi], replies); err != nil {
			return err
		}
	}
	return nil
}

// inferPass runs the queries whose indices are in order.
func (m *Model) inferPass(prompts [][]float32, queries []Query, order []int, replies []Reply) error {
	m.begin()
	in := m.promptsOf(prompts, queries, order)
	enc, spans := m.encode(in, len(order), func(i int) []int32 { return queries[order[i]].Source })
	if err := m.scoreTargets(enc, spans, prompts, queries, order, replies); err != nil {
		return err
	}

	var decoded, searched []engine.Span
	var limits, place, searches []int
	for i, at := range order {
		switch n := queries[at].MaxNew; {
		case queries[at].Head != nil:
			features, err := m.pool(enc, spans[i], len(queries[at].Source))
			if err != nil {
				return err
			}
			replies[at] = Reply{Losses: queries[at].Head.Losses(features), Features: features}
		case n == 0:
		case queries[at].Search != nil:
			searched, searches = append(searched, spans[i]), append(searches, at)
		default:
			decoded, limits, place = append(decoded, spans[i]), append(limits, n), append(place, at)
		}
	}
	if len(searched) > 0 {
		if err := m.search(enc, searched, queries, searches, replies); err != nil {
			return err
		}
		m.cache.Reset()
	}
	if len(decoded) == 0 {
		return nil
	}
	out := make([][]int32, len(queries))
	if err := m.decode(enc, decoded, limits, func(i int) int { return place[i] }, out); err != nil {
		return err
	}
	for _, at := range place {
		replies[at].Output = out[at]
	}
	return nil
}

// promptsOf uploads the distinct prompts of the selected queries.
func (m *Model) promptsOf(prompts [][]float32, queries []Query, order []int) *promptInput {
	d, rows := m.cfg.DModel, 0
	place := map[int]engine.Span{} // keyed by prompt index
	spans := make([]engine.Span, len(order))
	for i, at := range order {
		p := queries[at].Prompt
		if _, ok := place[p]; !ok {
			place[p] = engine.Span{Start: rows, Len: len(prompts[p]) / d}
			rows += place[p].Len
		}
		spans[i] = place[p]
	}
	m.call.Reset()
	m.promptIn = promptInput{rows: rows, spans: spans}
	in := &m.promptIn
	if rows == 0 {
		return in
	}
	in.x = m.call.Tensor(engine.Wide, rows, d)
	for p, span := range place {
		if span.Len > 0 {
			m.eng.Upload(m.call.View(in.x, span.Start, span.Len, 0, d), prompts[p])
		}
	}
	return in
}

// scoreTargets computes the target losses of the selected queries. spans gives the rows of enc for
// each source.
func (m *Model) scoreTargets(
	enc engine.Tensor, spans []engine.Span, prompts [][]float32, queries []Query, order []int, replies []Reply,
) error {
	// Build one pair per target. Targets of the same query share the encoder rows.
	h := &m.host
	h.pairs, h.order, h.q = h.pairs[:0], h.order[:0], h.q[:0]
	absorbed := 0
	for i, at := range order {
		q := queries[at]
		for _, t := range q.Targets {
			h.order = append(h.order, len(h.pairs))
			h.pairs, h.q = append(h.pairs, Pair{Source: q.Source, Target: t}), append(h.q, spans[i])
		}
		if m.plan.absorbsQuery(len(prompts[q.Prompt])/m.cfg.DModel, q) {
			absorbed = len(h.pairs)
		}
	}
	if len(h.pairs) == 0 {
		return nil
	}

	mark := m.batch.Mark()
	defer m.batch.Release(mark)
	m.part("decoder forward")
	target := m.host.decoderInput(h.pairs, absorbed, enc)
	logits := m.decoderForward(&target, false)
	m.part("loss")
	loss, _ := m.crossEntropy(logits, target.targets)
	losses := make([]float64, len(h.pairs))
	if err := m.downloadLosses(loss, h.pairs, h.order, losses); err != nil {
		return err
	}
	for _, at := range order {
		n := len(queries[at].Targets)
		replies[at].Losses = slices.Clip(losses[:n])
		losses = losses[n:]
	}
	return nil
}
