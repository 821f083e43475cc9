package nn

import (
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
)

// ScoredTokens is the number of target tokens that a sequence scores per step, unless one target is
// longer.
const ScoredTokens = 64

// Sequence is the state of a query in a [Session]. Its first step encodes the source. The following
// steps score a few targets each, and then generate one token each. With a head, each step encodes
// one window of the source.
type Sequence struct {
	Reply       // Losses and Output only grow. Beam search sets Output in its last step.
	Err   error // Err ends the sequence without affecting others.

	// These fields are for the network's Cache.
	Query              Query
	Group              int         // see SequencePlan
	SourceRows, KVRows engine.Span // the sequence's rows in the cache
	Position           int         // number of decoding steps so far

	// ranking, if set, may add targets whenever all are scored.
	ranking *ranking

	windows                     windowedSource
	promptLength, stepElems     int
	started, encoded, generated bool
	search                      *searchState // nil for unconstrained greedy decoding
}

// newSequence plans a valid query.
func (m *Model) newSequence(q Query) *Sequence {
	c := len(q.Adapter.Prompt) / m.info.Dim
	windows := newWindowedSource(q.Source)
	q.Search = searchOf(q)
	var plan SequencePlan
	if q.Adapter.Head != nil {
		q.Targets = nil
		q.MaxNew = 0
		plan.StepElems = m.network.Elems(c, Pair{Source: windows.longest()}, q.Mode())
	} else {
		plan = m.generator.PlanSequence(c, q)
	}

	plan.StepElems += 2 * m.pass.prefixElems(q.Adapter.Prefix) // See loadPrefixes.
	s := &Sequence{
		Query: q, Group: plan.Group,
		windows: windows, promptLength: c, stepElems: plan.StepElems, generated: q.MaxNew == 0,
	}
	s.SourceRows.Len = plan.SourceRows
	s.KVRows.Len = plan.KVRows

	if q.Search != nil {
		s.search = newSearchState(&m.info, q)
	}

	return s
}

// Started reports whether the sequence holds rows in a session's caches.
func (s *Sequence) Started() bool { return s.started }

// Done reports whether the sequence has finished or failed.
func (s *Sequence) Done() bool { return s.Err != nil || (s.encoded && !s.scoring() && s.generated) }

func (s *Sequence) scoring() bool { return len(s.Losses) < len(s.Query.Targets) }

// DecoderCost is the approximate cost of a decoder token relative to an encoder token.
const DecoderCost = 4

// Cost estimates the duration of the next step, in encoder tokens.
func (s *Sequence) Cost() int {
	switch {
	case !s.encoded:
		return s.sourceTokens()
	case s.scoring():
		return DecoderCost * s.targetTokens()
	}
	return DecoderCost * s.Query.Beams()
}

// sourceTokens counts the prompt and the window that are encoded next.
func (s *Sequence) sourceTokens() int { return s.promptLength + len(s.windows.pending[0]) }

// targetTokens counts the tokens of NextTargets.
func (s *Sequence) targetTokens() (tokens int) {
	for _, t := range s.NextTargets() {
		tokens += len(t)
	}
	return tokens
}

// StepElems estimates the activation elements of the sequence's largest step.
func (s *Sequence) StepElems() int { return s.stepElems }

// NextTargets returns the targets of the next scoring step.
func (s *Sequence) NextTargets() [][]int32 {
	targets := s.Query.Targets[len(s.Losses):]
	tokens := 0
	for i, t := range targets {
		tokens += len(t)
		if i > 0 && tokens > ScoredTokens {
			return targets[:i]
		}
	}
	return targets
}

// Beams returns the number of partial outputs that the next decoding step extends.
func (s *Sequence) Beams() int {
	if s.search != nil {
		return len(s.search.running)
	}
	return 1
}

// LastToken returns the most recent token of a beam. Position must be positive.
func (s *Sequence) LastToken(beam int) int32 {
	if s.search != nil {
		return s.search.running[beam].ids[s.Position-1]
	}
	return s.Output[s.Position-1]
}

// prefixesOf returns the prefix of each sequence.
func prefixesOf(batch []*Sequence) []*adapter.Prefix {
	all := make([]*adapter.Prefix, len(batch))
	for i, q := range batch {
		all[i] = q.Query.Adapter.Prefix
	}
	return all
}

// Partition splits sequences by a predicate, preserving their order.
func Partition(all []*Sequence, f func(*Sequence) bool) (yes, no []*Sequence) {
	not := func(s *Sequence) bool { return !f(s) }
	return slices.DeleteFunc(slices.Clone(all), not), slices.DeleteFunc(slices.Clone(all), f)
}
