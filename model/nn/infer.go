package nn

import (
	"cmp"
	"fmt"
	"maps"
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

// Evaluate writes the loss of each pair's target to losses, and greedily decodes at most maxNew
// tokens, omitting the end-of-sequence token. An empty target has zero loss. w must have no head.
//
// Nothing is generated for a pair with Choices. Its output is the first choice with the smallest
// loss under Infer, without the end-of-sequence token.
func (m *Model) Evaluate(w adapter.Weights, pairs []Pair, maxNew int, losses []float64) ([][]int32, error) {
	if maxNew < 0 {
		return nil, fmt.Errorf("%d new tokens, want 0 or more", maxNew)
	}

	err := cmp.Or(checkLosses(losses, pairs), m.info.checkAdapter(w), m.info.checkPairs(nil, pairs, true))
	if err != nil {
		return nil, err
	}

	all := make([]*Sequence, len(pairs))
	best := make([]func() []int32, len(pairs))
	for i, p := range pairs {
		q := Query{Adapter: w, Source: p.Source, MaxNew: maxNew}
		if len(p.Choices) > 0 {
			q.Targets = p.Choices
			q.MaxNew = 0
		} else if len(p.Target) > 0 {
			q.Targets = [][]int32{p.Target}
		}
		if repeatsSource(pairs, i) {
			q.MaxNew = 0
		}
		all[i] = m.newSequence(q)
		if len(p.Choices) > 0 {
			best[i] = all[i].rank(p)
		}
	}

	if err := m.complete(all); err != nil {
		return nil, err
	}

	out := make([][]int32, len(pairs))
	for i, q := range all {
		losses[i] = 0
		if len(pairs[i].Target) > 0 {
			losses[i] = q.Losses[0]
		}
		out[i] = q.Output
		if best[i] != nil {
			out[i] = best[i]()
		} else if repeatsSource(pairs, i) {
			out[i] = slices.Clone(out[i-1])
		}
	}

	return out, nil
}

// repeatsSource reports whether pair i would generate the text of its predecessor again, as when a
// data set has one row for each reference.
func repeatsSource(pairs []Pair, i int) bool {
	return i > 0 && len(pairs[i-1].Choices) == 0 && slices.Equal(pairs[i].Source, pairs[i-1].Source)
}

// rank makes the sequence score p.Target first, and then find the most probable choice, which the
// returned function reports once the sequence is done.
//
// The loss of a choice is at least that of its first token. If there are many choices, only those
// whose first token can compete with the target are scored in full.
func (s *Sequence) rank(p Pair) (best func() []int32) {
	const fewChoices, rounding = 4, 0.1
	known := slices.IndexFunc(p.Choices, func(c []int32) bool { return slices.Equal(c, p.Target) })
	var targets [][]int32
	if known < 0 && len(p.Target) > 0 {
		targets = append(targets, p.Target)
	}

	known = max(known, 0)
	// scored and first map choices and first tokens to their indices in Losses.
	scored := map[int]int{known: len(targets)}
	first := map[int32]int{}
	targets = append(targets, p.Choices[known])

	for i, c := range p.Choices {
		if len(p.Choices) <= fewChoices && i != known {
			scored[i] = len(targets)
			targets = append(targets, c)
		} else if first[c[0]] == 0 && i != known {
			first[c[0]] = len(targets)
			targets = append(targets, c[:1])
		}
	}

	s.Query.Targets = targets
	s.more = func() (more [][]int32) {
		for i, c := range p.Choices {
			if _, isScored := scored[i]; isScored {
				continue
			}
			firstTokenLoss := s.Losses[first[c[0]]]
			if firstTokenLoss <= s.Losses[scored[known]]+rounding {
				scored[i] = len(targets) + len(more)
				more = append(more, c)
			}
		}
		return more
	}

	return func() []int32 {
		byLoss := func(a, b int) int { return cmp.Compare(s.Losses[scored[a]], s.Losses[scored[b]]) }
		candidates := slices.Sorted(maps.Keys(scored))
		choice := p.Choices[slices.MinFunc(candidates, byLoss)]
		return slices.Clone(choice[:len(choice)-1])
	}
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
