package leader

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/awake"
	"github.com/dptune/dpt/internal/injected"
)

// onMicroBatchFailure handles a report that a micro-batch cannot be computed. A second worker must
// confirm it before the job fails, because faulty hardware also produces NaNs.
func (jr *jobRun) onMicroBatchFailure(w *tracker.Worker, f *coordpb.Failure) {
	step := ids.Step(f.Step)
	micro := int(f.MicroBatch) - 1
	status := jr.node.Status()
	if jr.job == nil || f.Generation <= uint64(status.FirstGeneration) {
		return // The job has already ended.
	}
	if step <= status.Step {
		return // Other workers have computed the step.
	}
	if injected.Enabled(injected.TrustSingleFailure) {
		jr.failJob(step, f.Error)
		return
	}

	// The report is valid after its generation, but only from a worker that was assigned the
	// micro-batch.
	if !jr.contributions.wasAssigned(step, micro, w) {
		w.Close(codes.InvalidArgument, "%s claims that micro-batch %d of step %d cannot be computed, "+
			"which it was not asked for", w, micro, step)
		return
	}

	state, verified := jr.stateBefore(f.Generation, step)
	if !verified {
		jr.discardEarlyFailure(w, f)
		return
	}

	d := jr.disputes.Open(step, micro, jr.committedStep())
	d.AddFrom(state, w, audit.Claim{Fails: true})
	if d.Failure == "" {
		d.Failure = f.Error
	}
	jr.resolveDispute(d)
}

// publishDispute emits one event for each worker involved, the first time that they disagree.
func (jr *jobRun) publishDispute(d *audit.Dispute) {
	if d.Published || d.Unanimous() {
		return
	}
	d.Published = true
	for _, id := range d.Workers {
		if w := d.Author(id, jr.workers.All()); w != nil {
			jr.emit("disputed", w, d.String())
		}
	}
}

// resolveDispute closes a dispute if there is a verdict, and otherwise retries the step on another
// worker. It reports whether the current generation can proceed.
func (jr *jobRun) resolveDispute(d *audit.Dispute) (proceed bool) {
	jr.publishDispute(d)
	winner, decided := d.Verdict()
	if !decided {
		if slices.ContainsFunc(jr.available(), d.CanVote) {
			jr.endGeneration(aborted, fmt.Errorf("%s; retrying on another worker", d))
			return false
		}

		retry := func() { jr.resolveDispute(d) }
		if waiting := jr.awaitTieBreaker(d.Workers, errors.New(d.String()), retry); waiting {
			return false
		}

		jr.disputes.Close(d)
		if len(d.Workers) > 1 || !d.ByWorker[d.Workers[0]].Fails {
			jr.block("%s; no other worker is available to break the tie", d)
			return false
		}
		winner = d.ByWorker[d.Workers[0]] // No second opinion is available.
	}

	jr.disputes.Close(d)
	if winner.Fails {
		jr.failJob(d.Step, d.Failure)
		return false
	}
	return jr.evictDissenters(d.String(), &d.Claims, winner)
}

// evictDissenters evicts the workers whose claim differs from winner. It reports whether the
// current generation is unaffected.
func (jr *jobRun) evictDissenters(what string, claims *audit.Claims, winner audit.Claim) (proceed bool) {
	proceed = true
	for _, id := range claims.Workers {
		if claims.ByWorker[id] == winner {
			continue
		}

		jr.tie = nil
		w := claims.Author(id, jr.workers.All())
		if w == nil {
			jr.logger.Error("disconnected worker had computed an incorrect result",
				"worker", claims.Names[id], "reason", what)
			continue
		}

		if jr.gen != nil && jr.gen.rank(w) >= 0 {
			proceed = false
		}
		jr.evict(w, "%s: this machine computes differently from the others", what)
	}

	return proceed
}

// tie is a dispute that the connected workers cannot resolve. Training pauses briefly, because
// another worker may be about to reconnect.
type tie struct {
	voters  map[string]bool // IDs of the workers that have already voted.
	wait    awake.Wait
	after   ids.Step
	resolve func() // Called if no other worker arrives.
}

// awaitTieBreaker ends the generation and delays the next one until a worker that is not in voters
// is available. It returns false once tieBreakTimeout has expired.
func (jr *jobRun) awaitTieBreaker(voters []string, reason error, resolve func()) bool {
	t := jr.tie
	if t == nil || t.after != jr.committedStep() {
		t = &tie{voters: map[string]bool{}, after: jr.committedStep()}
		t.wait.Begin(tieBreakTimeout)
	}
	if t.wait.Exceeded() {
		jr.tie = nil
		return false
	}

	jr.tie = t
	t.resolve = resolve
	for _, id := range voters {
		t.voters[id] = true
	}

	if jr.gen != nil {
		jr.endGeneration(broken, reason)
		jr.logger.Warn("waiting for another worker to break a tie", "for", tieBreakTimeout)
	}
	return true
}

// needsTieBreaker reports whether members must wait for an additional worker. After
// tieBreakTimeout, it resolves the tie without one.
func (jr *jobRun) needsTieBreaker(members []*tracker.Worker) bool {
	t := jr.tie
	if t == nil || t.after != jr.committedStep() {
		jr.tie = nil
		return false
	}

	for _, w := range members {
		if !t.voters[w.ID] {
			return false
		}
	}

	if t.wait.Exceeded() {
		t.resolve()
	}
	return true
}
