package audit

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// Dispute concerns a micro-batch for which workers report different digests, or which a worker
// cannot compute. The step is repeated, with the micro-batch assigned to a new worker each time,
// until two agree. Disputes are not replicated; a new leader rediscovers them.
type Dispute struct {
	Claims
	Step       ids.Step
	MicroBatch int
	State      ids.Digest // The trainer state from which the claims were computed.
	Failure    string     // The first error that a worker reported, if any.
	Published  bool       // A cluster event has been emitted.
}

func (d *Dispute) String() string {
	return fmt.Sprintf("micro-batch %d of step %d: %s", d.MicroBatch, d.Step, &d.Claims)
}

// AddFrom adds a claim that was computed from the given trainer state. It discards those from
// another state, as when an uncommitted earlier step has been repeated with a different result.
func (d *Dispute) AddFrom(state ids.Digest, w *tracker.Worker, claim Claim) {
	if state != d.State {
		d.Claims = Claims{}
		d.State = state
	}
	d.Add(w, claim)
}

// Disputes lists the open disputes of a job, oldest first.
type Disputes []*Dispute

// Find returns the dispute about a micro-batch, or nil.
func (ds Disputes) Find(step ids.Step, micro int) *Dispute {
	for _, d := range ds {
		if d.Step == step && d.MicroBatch == micro {
			return d
		}
	}
	return nil
}

// Open finds or creates the dispute about a micro-batch. It discards those of committed steps.
func (ds *Disputes) Open(step ids.Step, micro int, committed ids.Step) *Dispute {
	*ds = slices.DeleteFunc(*ds, func(d *Dispute) bool { return d.Step <= committed })
	d := ds.Find(step, micro)
	if d == nil {
		d = &Dispute{Step: step, MicroBatch: micro}
		*ds = append(*ds, d)
	}
	return d
}

// Close removes a dispute.
func (ds *Disputes) Close(d *Dispute) {
	*ds = slices.DeleteFunc(*ds, func(other *Dispute) bool { return other == d })
}

// Exhausted returns a dispute about the step in which no member can still vote, or nil.
func (ds Disputes) Exhausted(step ids.Step, members []*tracker.Worker) *Dispute {
	for _, d := range ds {
		if d.Step == step && !slices.ContainsFunc(members, d.CanVote) {
			return d
		}
	}
	return nil
}

// WithoutFailing omits the workers that cannot compute a disputed micro-batch. They would break any
// group that included them.
func (ds Disputes) WithoutFailing(list []*tracker.Worker) []*tracker.Worker {
	return slices.DeleteFunc(slices.Clone(list), func(w *tracker.Worker) bool {
		return slices.ContainsFunc(ds, func(d *Dispute) bool { return d.ByWorker[d.idOf(w)].Fails })
	})
}
