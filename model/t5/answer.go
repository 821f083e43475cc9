package t5

import (
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// Query is a source behind a prompt of its own, and what is wanted of it.
type Query struct {
	Prompt  int       // index among the call's prompts
	Source  []int32   // ends with </s>
	Targets [][]int32 // whose losses are wanted; each ends with </s>
	MaxNew  int       // how many tokens to decode at most
	Search  *Search   // how; nil: greedily
}

// Reply answers a Query.
type Reply struct {
	Losses []float64 // per target, the sum of its tokens' cross-entropies
	Output []int32   // as of Generate; it ends at MaxNew tokens or before an end-of-sequence token
}

// Answer answers queries behind different prompts in as few passes as Options.MaxElems allows. Each
// source passes through the encoder once. A reply does not depend on the other queries of the call,
// and an output has the bits of Generate.
func (m *Model) Answer(prompts [][]float32, queries []Query) (_ []Reply, err error) {
	defer endInterrupted(&err)
	if err := m.cfg.checkQueries(prompts, queries); err != nil {
		return nil, err
	}
	replies := make([]Reply, len(queries))
	order := m.plan.arrangeQueries(prompts, queries)
	size := func(i int) int {
		return m.plan.queryElems(len(prompts[queries[order[i]].Prompt])/m.cfg.DModel, queries[order[i]])
	}
	for lo, hi := 0, 0; lo < len(order); lo = hi {
		hi = m.plan.passEnd(lo, len(order), size)
		if err := m.answerPass(prompts, queries, order[lo:hi], replies); err != nil {
			return nil, err
		}
	}
	m.part("")
	return replies, nil
}

// answerPass answers the queries that order names.
func (m *Model) answerPass(prompts [][]float32, queries []Query, order []int, replies []Reply) error {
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

// promptsOf uploads the prompts of the queries that order names, each once.
func (m *Model) promptsOf(prompts [][]float32, queries []Query, order []int) *promptInput {
	d, rows := m.cfg.DModel, 0
	place := map[int]engine.Span{} // by prompt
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

// scoreTargets computes the losses of all targets of the queries that order names. spans are their
// sources' rows of enc.
func (m *Model) scoreTargets(
	enc engine.Tensor, spans []engine.Span, prompts [][]float32, queries []Query, order []int, replies []Reply,
) error {
	// A pair for each target. Those of one source share its rows.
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
