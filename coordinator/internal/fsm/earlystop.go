package fsm

import (
	"fmt"

	"github.com/dptune/dpt/coordinator/ids"
)

// Early stopping is a pure function of the committed evaluations, so all leaders make the same
// decision.

// Stale returns the number of evaluations since the best periodic one.
func Stale(evaluations []Evaluation) int { return len(evaluations) - 1 - winnerIndex(evaluations) }

// patience returns the number of evaluations without improvement that stop the job, or 0 if early
// stopping is disabled.
func (m *Machine) patience() int { return int(m.job.GetPatience()) }

// Exhausted reports whether the early-stopping criterion is met.
func (m *Machine) Exhausted() bool {
	// A resume can restart the count, so that the earlier evaluations do not stop the job again.
	counted := len(m.evaluations) - m.patienceFrom
	if m.patience() == 0 || min(Stale(m.evaluations), counted) < m.patience() {
		return false
	}

	earliest := ids.Step(m.job.StopAfter)
	if earliest == 0 {
		return true
	}
	latest := m.evaluations[len(m.evaluations)-1]
	return latest.Step >= earliest && staleLoss(m.evaluations) >= m.patience()
}

// staleLoss returns the number of evaluations since the one with the lowest loss. A score on a few
// hundred examples can stall by chance while the loss still falls.
func staleLoss(evaluations []Evaluation) int {
	lowest := 0
	for i, e := range evaluations {
		if e.Selection().Loss < evaluations[lowest].Selection().Loss {
			lowest = i
		}
	}
	return len(evaluations) - 1 - lowest
}

func (m *Machine) patienceText() string {
	return fmt.Sprintf("%d evaluations in a row without an improvement with a patience of %d",
		Stale(m.evaluations), m.patience())
}

// StoppedEarly describes why early stopping ended the job, or returns "".
func (m *Machine) StoppedEarly() string {
	return stoppedEarly(m.Status(), m.step, m.TotalSteps(), m.evaluations)
}

// StoppedEarly describes why early stopping ended the job, or returns "".
func (e *Summary) StoppedEarly() string {
	return stoppedEarly(e.Status, e.Step, e.TotalSteps, e.Evaluations)
}

func stoppedEarly(status Status, step, total ids.Step, evaluations []Evaluation) string {
	if status != Finished || step == total {
		return ""
	}
	return fmt.Sprintf("stopped early at step %d of %d: %d evaluations in a row without an improvement",
		step, total, Stale(evaluations))
}

// StopAfter returns the step before which the job does not stop early, or 0.
func (m *Machine) StopAfter() ids.Step { return ids.Step(m.job.GetStopAfter()) }
