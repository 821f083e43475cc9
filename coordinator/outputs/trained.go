package outputs

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
)

// BestStep selects the best evaluated state in [Trained.At], or the last state without evaluations.
const BestStep ids.Step = -1

// Trained provides access to a job's trainer states in the log.
type Trained struct {
	JobID  string
	Name   string
	Status fsm.Status
	Spec   []byte // The resolved settings as JSON.

	best, last  result
	recent      []fsm.StepRecord
	evaluations []fsm.Evaluation
}

// FindTrained looks up a job by ID or name, where "" selects the most recent job. It returns nil if
// the log holds no states for it.
func FindTrained(m *fsm.Machine, ref string) *Trained {
	is := func(id, name string) bool { return ref == "" || ref == id || ref == name }
	if m.Started() && is(m.JobID(), m.Request().Name) {
		return trainedOf(m)
	}
	for _, e := range slices.Backward(m.Ended()) {
		if is(e.ID, e.Name) && e.Archive() != nil {
			return trainedOf(e.Archive())
		}
	}
	return nil
}

func trainedOf(m *fsm.Machine) *Trained {
	t := &Trained{
		JobID:       m.JobID(),
		Name:        m.Request().Name,
		Status:      m.Status(),
		Spec:        m.Spec(),
		recent:      m.Recent(),
		evaluations: m.Evaluations(),
	}
	t.best, t.last = resultsOf(m)
	return t
}

// State is the trainer state after a step.
type State struct {
	Step       ids.Step
	Inline     []byte          // Nil if the state is a blob.
	Blob       ids.Blob        // The zero value if the state is inline.
	Evaluation *fsm.Evaluation // Nil if the state was not evaluated.
}

// At returns the state after a step, or the best state for [BestStep]. logged iterates over the
// states in the log, newest first.
func (t *Trained) At(step ids.Step, logged func(f func(d ids.Digest, state []byte) bool) error) (*State, error) {
	found := t.last
	switch step {
	case BestStep, t.best.step:
		found = t.best
	case t.last.step:
	default:
		steps := map[ids.Digest]ids.Step{}
		for _, r := range t.recent {
			steps[r.StateDigest] = r.Step
		}
		oldest := t.last.step
		found = result{}
		err := logged(func(d ids.Digest, state []byte) bool {
			if at, committed := steps[d]; committed {
				oldest = min(oldest, at)
				if at == step {
					found = result{step: step, state: state}
				}
			}
			return found.state == nil
		})
		if err != nil {
			return nil, err
		}
		if found.state == nil {
			return nil, fmt.Errorf("the log of job %s has no state after step %d, want the best (step %d) or "+
				"a committed one of steps %d to %d", t.Name, step, t.best.step, oldest, t.last.step)
		}
	}
	s := &State{Step: found.step, Inline: found.state, Blob: found.blob, Evaluation: found.evaluation}
	for _, e := range t.evaluations {
		if e.Step == s.Step {
			s.Evaluation = &e
		}
	}
	return s, nil
}
