package fsm

import (
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
)

// The periodic evaluations choose the best state, often on a sample of the split. After training, their
// winner is evaluated on the whole split. So is the state of step 0, if it was one of them, and it is
// the result unless the winner beats it there too. Otherwise the noise of a sample could replace a
// good initial adapter with a worse one.

// Best is the state with the highest evaluation score. Ties go to the lower loss, because a metric
// over few examples often plateaus while the loss still falls.
type Best struct {
	Step  ids.Step
	Score float64
	Loss  float64
	State []byte   // Nil if the state is a blob.
	Blob  ids.Blob // The zero value if the state is inline.
}

// BeatenBy reports whether e is better than b; every evaluation is better than nil.
func (b *Best) BeatenBy(e Evaluation) bool {
	return b == nil || e.Selection().beats(Selection{b.Score, b.Loss})
}

func (s Selection) beats(other Selection) bool {
	return s.Score > other.Score || s.Score == other.Score && s.Loss < other.Loss
}

// BestIndex returns the index of the evaluation whose state the job keeps, or -1 if there is none.
func BestIndex(evaluations []Evaluation) int {
	winner := winnerIndex(evaluations)
	if winner > 0 && losesToInitial(evaluations[winner], evaluations[0]) {
		return 0
	}
	return winner
}

// winnerIndex returns the index of the best periodic evaluation, or -1 if there is none.
func winnerIndex(evaluations []Evaluation) int {
	winner := -1
	for i, e := range evaluations {
		if winner < 0 || e.Selection().beats(evaluations[winner].Selection()) {
			winner = i
		}
	}
	return winner
}

// losesToInitial reports whether the first evaluation is of step 0, and has shown on the whole split
// that the winner is no better.
func losesToInitial(winner, first Evaluation) bool {
	compared := first.Step == 0 && first.Sample != nil && winner.Sample != nil
	return compared && !Selection{winner.Score, winner.Loss}.beats(Selection{first.Score, first.Loss})
}

// Best returns the state that the job keeps, or nil before the first evaluation.
func (m *Machine) Best() *Best {
	if initial := m.initialCandidate(); initial != nil && BestIndex(m.evaluations) == 0 {
		return initial
	}
	return m.best
}

// Initial returns the state of step 0, without a score, if it or the untuned model was evaluated on a
// sample. Otherwise it returns nil.
func (m *Machine) Initial() *Best { return m.initial }

// initialCandidate returns Initial with the score of its periodic evaluation, or nil if it has none.
func (m *Machine) initialCandidate() *Best {
	if m.initial == nil || len(m.evaluations) == 0 || m.evaluations[0].Step != 0 {
		return nil
	}
	s := m.evaluations[0].Selection()
	return &Best{Score: s.Score, Loss: s.Loss, State: m.initial.State, Blob: m.initial.Blob}
}

// Incomplete returns the next candidate for the result whose evaluation has not been replaced by one
// of the whole split, or nil.
func (m *Machine) Incomplete() *Best {
	for _, candidate := range []*Best{m.best, m.initialCandidate()} {
		completes := func(e Evaluation) bool { return e.Step == candidate.Step && e.Sample != nil }
		if candidate != nil && !slices.ContainsFunc(m.evaluations, completes) {
			return candidate
		}
	}
	return nil
}
