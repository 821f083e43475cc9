package outputs

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
)

// BestStep asks Trained.At for the best evaluated state, or the last if none is evaluated.
const BestStep ids.Step = -1

// Trained is what a log holds of a job's trainer states.
type Trained struct {
	JobID  string
	Name   string // that the job was submitted under; its id if it came by no queue
	Status fsm.Status
	Spec   []byte // as JSON

	best, last  result
	recent      []fsm.StepRecord // oldest first
	evaluations []fsm.Evaluation
}

// FindTrained returns the job of an id or a name; "" is the one that runs, or ran last. It returns
// nil if the log holds no states of it.
func FindTrained(m *fsm.Machine, of string) *Trained {
	is := func(id, name string) bool { return of == "" || of == id || of == name }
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
	Inline     []byte          // nil if Blob names it
	Blob       ids.Blob        // of size 0 if Inline holds it
	Evaluation *fsm.Evaluation // of the state; nil if there is none
}

// At returns the state after a step, or the best with BestStep. logged gives the states that the
// log's entries hold, newest first.
func (t *Trained) At(step ids.Step, logged func(f func(d ids.Digest, state []byte) bool) error) (*State, error) {
	found := t.last
	switch step {
	case BestStep, t.best.step:
		found = t.best
	case t.last.step:
	default:
		steps := map[ids.Digest]ids.Step{} // committed, by the digests of their states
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
