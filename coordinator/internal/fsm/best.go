package fsm

import (
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
)

// The periodic evaluations choose the best state, often on a sample of the split. After training, their
// winner is evaluated on the whole split. So is the state of step 0, if it was one of them. The result
// is the best of all states that have been evaluated there, which after an extension include the
// previous result. Otherwise the noise of a sample could replace a good adapter with a worse one.
// For the same reason, the previous result remains until an extension has ended.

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
	if winner < 0 {
		return winner
	}

	w := evaluations[winner]
	result := bestOnMostExamples(evaluations[:winner+1])
	precedesExtension := evaluations[result].Examples > w.Examples
	if w.Sample != nil || precedesExtension {
		return result
	}
	return winner
}

// bestOnMostExamples returns the index of the best among the largest evaluations of the last one's split.
func bestOnMostExamples(evaluations []Evaluation) int {
	best := len(evaluations) - 1
	for i, e := range slices.Backward(evaluations[:best]) { // A tie goes to the earlier state.
		leading := evaluations[best]
		isWorse := Selection{leading.Score, leading.Loss}.beats(Selection{e.Score, e.Loss})
		if e.Split == leading.Split && (e.Examples > leading.Examples || e.Examples == leading.Examples && !isWorse) {
			best = i
		}
	}
	return best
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

// protectResult keeps the job's result so far before next becomes the winner, if that result was scored
// on more examples. This happens only in an extension.
func (m *Machine) protectResult(next Evaluation) {
	if i := BestIndex(m.evaluations); i >= 0 && m.evaluations[i].Examples > next.Examples {
		result := m.Best()
		m.previous = &Best{Step: result.Step, State: result.State, Blob: result.Blob}
	}
}

// Best returns the state that the job keeps, or nil before the first evaluation.
func (m *Machine) Best() *Best {
	for _, kept := range []*Best{m.previous, m.initial} {
		if kept != nil && len(m.evaluations) > 0 && kept.Step == m.evaluations[BestIndex(m.evaluations)].Step {
			return m.withScore(kept)
		}
	}
	return m.best
}

// Initial returns the state of step 0, without a score, if it or the untuned model was evaluated on a
// sample. Otherwise it returns nil.
func (m *Machine) Initial() *Best { return m.initial }

// withScore returns a kept state, which may be nil, with the score of its periodic evaluation. It returns
// nil if there is none.
func (m *Machine) withScore(kept *Best) *Best {
	for _, e := range m.evaluations {
		if kept != nil && e.Step == kept.Step {
			s := e.Selection()
			return &Best{Step: kept.Step, Score: s.Score, Loss: s.Loss, State: kept.State, Blob: kept.Blob}
		}
	}
	return nil
}

// Incomplete returns the next candidate for the result whose evaluation has not been replaced by one
// of the whole split, or nil.
func (m *Machine) Incomplete() *Best {
	for _, candidate := range []*Best{m.best, m.withScore(m.initial)} {
		completes := func(e Evaluation) bool { return e.Step == candidate.Step && e.Sample != nil }
		if candidate != nil && !slices.ContainsFunc(m.evaluations, completes) {
			return candidate
		}
	}
	return nil
}
