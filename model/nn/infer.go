package nn

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/adapter"
)

// Query is an inference request: targets to score, text to generate, or both.
type Query struct {
	// Adapter is optional, and its tensors must not change while the query runs. If it has a head,
	// the source is classified, and Targets and MaxNew are ignored.
	Adapter adapter.Weights

	Source  []int32   // includes special tokens; for a head, it may hold tokenizer.WindowBreak
	Targets [][]int32 // sequences to score; each ends with the end-of-sequence token
	MaxNew  int       // maximum number of tokens to generate
	Search  *Search   // nil selects greedy decoding
}

// Mode describes the passes of the query.
func (q *Query) Mode() Mode { return modeOf(q.Adapter, false) }

// Reply is the result of a Query.
type Reply struct {
	Losses []float64 // summed token cross-entropy of each target, or -log p of each class of a head
	Output []int32   // generated tokens, without the end-of-sequence token

	Features []float64 // input of the head, if any
}

// Infer runs a batch of queries that may use different adapters, encoding each source once. Each
// reply is independent of the other queries.
func (m *Model) Infer(queries []Query) ([]Reply, error) {
	if err := m.info.checkQueries(queries); err != nil {
		return nil, err
	}

	all := make([]*Sequence, len(queries))
	for i, q := range queries {
		all[i] = m.newSequence(q)
	}

	if err := m.complete(all); err != nil {
		return nil, err
	}

	replies := make([]Reply, len(all))
	for i, q := range all {
		replies[i] = q.Reply
	}
	return replies, nil
}

// Decoding tells [Model.EvaluateWith] how to find the outputs.
type Decoding struct {
	MaxNew int // MaxNew is the maximum number of tokens to generate.
	// Searches is nil for greedy decoding, or has the search of each pair. They may differ only in their seeds.
	Searches []*Search
	// AllChoices scores even the choices that cannot win, and returns their losses.
	AllChoices bool
}

// Evaluate writes the loss of each pair's target to losses, and greedily decodes at most maxNew
// tokens, omitting the end-of-sequence token. An empty target has zero loss. w must have no head.
//
// Nothing is generated for a pair with Choices. Its output is the first choice with the smallest
// loss under Infer, without the end-of-sequence token.
func (m *Model) Evaluate(w adapter.Weights, pairs []Pair, maxNew int, losses []float64) ([][]int32, error) {
	replies, err := m.EvaluateWith(w, pairs, Decoding{MaxNew: maxNew}, losses)
	return Outputs(replies), err
}

// Outputs returns the Output of each reply.
func Outputs(replies []Reply) (outputs [][]int32) {
	for _, r := range replies {
		outputs = append(outputs, r.Output)
	}
	return outputs
}

// EvaluateWith is Evaluate for any decoding. It encodes each source once.
func (m *Model) EvaluateWith(w adapter.Weights, pairs []Pair, d Decoding, losses []float64) ([]Reply, error) {
	if d.MaxNew < 0 {
		return nil, fmt.Errorf("%d new tokens, want 0 or more", d.MaxNew)
	}

	err := cmp.Or(checkLosses(losses, pairs), m.info.checkAdapter(w), m.info.checkPairs(nil, pairs, true))
	if err != nil {
		return nil, err
	}

	all := make([]*Sequence, len(pairs))
	for i, p := range pairs {
		q := Query{Adapter: w, Source: p.Source, MaxNew: d.MaxNew}
		if d.Searches != nil {
			q.Search = d.Searches[i]
		}
		if len(p.Choices) > 0 {
			q.Targets = p.Choices
			q.MaxNew = 0
		} else if len(p.Target) > 0 {
			q.Targets = [][]int32{p.Target}
		}
		if d.repeats(pairs, i) {
			q.MaxNew = 0
		}
		all[i] = m.newSequence(q)
		if len(p.Choices) > 0 {
			all[i].ranking = newRanking(all[i], p, d.AllChoices)
		}
	}

	if err := m.complete(all); err != nil {
		return nil, err
	}

	replies := make([]Reply, len(pairs))
	for i, q := range all {
		losses[i] = 0
		if len(pairs[i].Target) > 0 {
			losses[i] = q.Losses[0]
		}
		replies[i].Output = q.Output
		if q.ranking != nil {
			choice := pairs[i].Choices[q.ranking.best()]
			replies[i] = Reply{Output: slices.Clone(choice[:len(choice)-1]), Losses: q.ranking.allLosses()}
		} else if d.repeats(pairs, i) {
			replies[i].Output = slices.Clone(replies[i-1].Output)
		}
	}

	return replies, nil
}

// repeats reports whether pair i would generate the text of its predecessor again, as when a data
// set has one row for each reference.
func (d Decoding) repeats(pairs []Pair, i int) bool {
	samples := d.Searches != nil && d.Searches[i].Sample
	return i > 0 && !samples && len(pairs[i-1].Choices) == 0 && slices.Equal(pairs[i].Source, pairs[i-1].Source)
}

// complete runs sequences to the end, in passes that fit in Options.MaxElems.
func (m *Model) complete(all []*Sequence) error {
	defer m.cache.Reset()
	lo := 0
	for lo < len(all) {
		hi := m.plan.passEnd(lo, len(all), func(i int) int {
			return all[i].stepElems + m.cacheElems(all[i].SourceRows.Len, all[i].KVRows.Len)
		})

		batch := slices.Clone(all[lo:hi])
		sourceRows := 0
		kvRows := 0
		for _, q := range batch {
			q.SourceRows.Start = sourceRows
			q.KVRows.Start = kvRows
			sourceRows += q.SourceRows.Len
			kvRows += q.KVRows.Len
		}

		m.cache.Reset()
		session := newSession(m, m.cache, sourceRows, kvRows)
		for len(batch) > 0 {
			if err := session.Step(batch, nil); err != nil {
				return err
			}
			batch = slices.DeleteFunc(batch, (*Sequence).Done)
		}
		lo = hi
	}

	for i, q := range all {
		if q.Err != nil {
			return fmt.Errorf("source %d: %w", i, q.Err)
		}
	}

	return nil
}
