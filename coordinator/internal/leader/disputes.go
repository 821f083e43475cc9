package leader

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/injected"
)

// onMicroBatchFailure takes a worker'w word that a micro-batch cannot be computed. Another worker is pending
// before the job is given up: a broken machine makes numbers that are none, too.
func (jr *jobRun) onMicroBatchFailure(w *tracker.Worker, f *coordpb.Failure) {
	step, micro := ids.Step(f.Step), int(f.MicroBatch)-1
	status := jr.node.Status()
	if jr.job == nil || f.Generation <= uint64(status.FirstGeneration) {
		return // of a job that is over
	}
	if step <= status.Step {
		return // others have computed it
	}
	if injected.Enabled(injected.TrustSingleFailure) {
		jr.failJob(step, f.Error)
		return
	}
	// What is true of a micro-batch of a step is true in every generation. Only a worker that was
	// dealt it can know.
	if !slices.Contains(jr.assigned[step][w], micro) {
		w.Close(codes.InvalidArgument, "%s claims that micro-batch %d of step %d cannot be computed, "+
			"which it was not asked for", w, micro, step)
		return
	}
	d := jr.disputes.Open(step, micro, jr.committedStep())
	d.Add(w, audit.Claim{Fails: true})
	if d.Failure == "" {
		d.Failure = f.Error
	}
	jr.resolveDispute(d)
}

// publishDispute puts a audit.Dispute on the statusCache, once, with each worker that takes part.
func (jr *jobRun) publishDispute(d *audit.Dispute) {
	if d.Published || d.Unanimous() {
		return
	}
	d.Published = true
	for _, id := range d.Workers {
		if w := jr.workers.All()[id]; w != nil {
			jr.emit("disputed", w, d.String())
		}
	}
}

// resolveDispute closes an open audit.Dispute if the claims allow it, and otherwise has the step done
// again. It reports whether the present generation may go on, and with it the step.
func (jr *jobRun) resolveDispute(d *audit.Dispute) (proceed bool) {
	jr.publishDispute(d)
	winner, decided := d.Verdict()
	if !decided {
		notAsked := func(w *tracker.Worker) bool { return !d.Has(w) }
		if slices.ContainsFunc(jr.available(), notAsked) {
			if jr.gen != nil {
				jr.endGeneration(fmt.Errorf("%s; another worker computes it", d))
				jr.regroupNow()
			}
			return false
		}
		if jr.awaitTieBreaker(d.Workers, errors.New(d.String()), func() { jr.resolveDispute(d) }) {
			return false
		}
		if jr.disputes.Close(d); len(d.Workers) > 1 || !d.ByWorker[d.Workers[0]].Fails {
			jr.fail("%s; nobody is left to decide who is right", d)
			return false
		}
		winner = d.ByWorker[d.Workers[0]] // there is nobody else to ask
	}
	jr.disputes.Close(d)
	if winner.Fails {
		jr.failJob(d.Step, d.Failure)
		return false
	}
	return jr.evictDissenters(d.String(), &d.Claims, winner)
}

// evictDissenters expels the workers that claim otherwise than what is winner, and reports whether none
// of them was in the present generation, which then goes on.
func (jr *jobRun) evictDissenters(what string, list *audit.Claims, winner audit.Claim) (proceed bool) {
	proceed = true
	for _, id := range list.Workers {
		if list.ByWorker[id] == winner {
			continue
		}
		jr.tie = nil // it is decided
		w := jr.workers.All()[id]
		if w == nil {
			jr.logger.Error("worker that is gone has computed wrongly", "worker", list.Names[id], "reason", what)
			continue
		}
		proceed = proceed && (jr.gen == nil || jr.gen.rank(w) < 0)
		jr.evict(w, "%s: this machine computes differently from the others", what)
	}
	return proceed
}

// tie is a question that the present workers cannot resolve: they contradict each other, or the only
// one says that the job cannot go on. Training waits for somebody new, who may just be on the way
// back.
type tie struct {
	who     map[string]bool // ids of the workers that cannot settle it
	since   time.Time
	after   ids.Step // the committed step
	resolve func()   // what to do without another worker
}

// awaitTieBreaker ends the generation and has the next one wait for a worker that is not among those
// of the given ids, for tieBreakTimeout in all. It reports whether there is time left for that.
func (jr *jobRun) awaitTieBreaker(who []string, reason error, resolve func()) bool {
	t := jr.tie
	if t == nil || t.after != jr.committedStep() {
		t = &tie{who: map[string]bool{}, since: time.Now(), after: jr.committedStep()}
	}
	if time.Since(t.since) >= tieBreakTimeout {
		jr.tie = nil
		return false
	}
	jr.tie, t.resolve = t, resolve
	for _, id := range who {
		t.who[id] = true
	}
	if jr.gen != nil {
		jr.endGeneration(reason)
		jr.logger.Warn("training waits for another worker, to decide who is right", "for", tieBreakTimeout)
	}
	return true
}

// needsTieBreaker reports whether members, who would form the next generation, are to wait for another
// worker. It settles the question without one when the time is over.
func (jr *jobRun) needsTieBreaker(members []*tracker.Worker) bool {
	t := jr.tie
	if t == nil || t.after != jr.committedStep() {
		jr.tie = nil
		return false
	}
	for _, w := range members {
		if !t.who[w.ID] {
			return false
		}
	}
	if time.Since(t.since) >= tieBreakTimeout {
		t.resolve()
	}
	return true
}
