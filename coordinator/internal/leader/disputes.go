package leader

import (
	"errors"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/injected"
)

// dispute is one worker's claim that a micro-batch cannot be computed. A bad example fails on every
// worker and must fail the job, but faulty hardware also produces NaNs. The leader therefore
// repeats the step with the micro-batch on another worker. If it fails there too, the job fails. If
// it succeeds, the claimant is evicted. The same rule applies to an evaluation that is not finite.
//
// Disputes are not replicated. A new leader repeats the step, and so receives the claim again.
type dispute struct {
	step       ids.Step
	microBatch int
	state      ids.Digest // The trainer state from which the claimant computed.
	claimant   *tracker.Worker
	failure    string // The claimant's error.

	// chunks is set instead of microBatch and state if the claim is about the evaluation of the step.
	// It lists all that the claimant held, because a worker computes several in one call.
	chunks []int
}

func (d *dispute) String() string {
	subject := fmt.Sprintf("micro-batch %d", d.microBatch)
	if len(d.chunks) > 0 {
		subject = "the evaluation"
	}
	return fmt.Sprintf("%s of step %d: %s says that it cannot be computed", subject, d.step, d.claimant)
}

// isClaimant compares identities, because a worker that reconnects has a new session and possibly a
// new ID, and must not confirm its own claim.
func (d *dispute) isClaimant(w *tracker.Worker) bool { return w.Identity() == d.claimant.Identity() }

// canJudge reports whether w can give a second opinion.
func (d *dispute) canJudge(w *tracker.Worker) bool { return !d.isClaimant(w) }

// findDispute returns the dispute about a micro-batch, or nil.
func (jr *jobRun) findDispute(t ids.Step, micro int) *dispute {
	for _, d := range jr.disputes {
		if d.step == t && d.microBatch == micro {
			return d
		}
	}
	return nil
}

// onMicroBatchFailure handles a report that a micro-batch cannot be computed.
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

	// The report is valid after its generation, because another member's failure may have ended that
	// first. It counts only from a worker that was assigned the micro-batch, or any two workers could
	// fail the job without having seen its data.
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

	// A claim about another state says nothing about this one. The states differ if an uncommitted
	// earlier step was repeated with another result, as with mixed numerics.
	d := jr.findDispute(step, micro)
	if d == nil || d.state != state {
		jr.disputes = slices.DeleteFunc(jr.disputes, func(other *dispute) bool { return other == d })
		d = &dispute{step: step, microBatch: micro, state: state, claimant: w, failure: f.Error}
		jr.disputes = append(jr.disputes, d)
	}

	jr.recordClaim(d, w)
}

// onEvaluationFailure handles a report that a chunk of an evaluation cannot be computed.
func (jr *jobRun) onEvaluationFailure(w *tracker.Worker, f *coordpb.Failure) {
	if !jr.isCurrent(f.Generation) || jr.gen.rank(w) < 0 {
		return // Its chunks have been reassigned. If the failure is real, it recurs.
	}

	e := jr.eval
	if e == nil || len(e.awaitedFrom(w)) == 0 {
		// Others have computed its chunks, but it has left the generation.
		jr.endGeneration(broken, fmt.Errorf("%s: %s", w, f.Error))
		return
	}

	if e.dispute == nil {
		e.dispute = &dispute{step: e.step, chunks: e.awaitedFrom(w), claimant: w, failure: f.Error}
	}
	jr.recordClaim(e.dispute, w)
}

// recordClaim handles a failure of the disputed work on w. The job fails if that is a second opinion.
func (jr *jobRun) recordClaim(d *dispute, w *tracker.Worker) {
	if d.canJudge(w) {
		jr.failJob(d.step, d.failure)
		return
	}
	jr.seekSecondOpinion(d)
}

// seekSecondOpinion ends the generation, so that another worker does the disputed work. If none
// becomes available within tieBreakTimeout, the claim stands and the job fails.
func (jr *jobRun) seekSecondOpinion(d *dispute) {
	available := jr.available()
	if slices.ContainsFunc(available, d.canJudge) {
		jr.endGeneration(aborted, fmt.Errorf("%s; retrying on another worker", d))
		return
	}

	voters := []string{d.claimant.ID}
	for _, w := range available {
		voters = append(voters, w.ID) // This is the claimant, possibly under a new ID.
	}
	giveUp := func() { jr.failJob(d.step, d.failure) }
	if !jr.awaitTieBreaker(voters, errors.New(d.String()), giveUp) {
		giveUp()
	}
}

// unanswerableDispute returns a dispute about step t that no member can judge, or nil.
func (jr *jobRun) unanswerableDispute(t ids.Step) *dispute {
	for _, d := range jr.disputes {
		if d.step == t && !slices.ContainsFunc(jr.gen.ranks, d.canJudge) {
			return d
		}
	}
	return nil
}

// refuteClaims closes the disputes about a step that has succeeded, and evicts their claimants. It
// reports false if one was a member, whose contributions to the step cannot be trusted.
func (jr *jobRun) refuteClaims(step *stepProgress) (proceed bool) {
	if len(jr.disputes) == 0 {
		return true
	}

	state := jr.gen.verifiedState()
	for _, d := range jr.disputes {
		if d.step == step.number && d.state == state {
			jr.refute(d)
		}
	}

	jr.disputes = slices.DeleteFunc(jr.disputes, func(d *dispute) bool { return d.step <= step.number })
	return jr.gen != nil
}

// refuteClaim closes the evaluation's dispute once other workers have returned all of its chunks. It
// must not wait for the rest, or the loss of those workers would let the claim fail the job.
func (e *evaluation) refuteClaim() {
	d := e.dispute
	isMissing := func(chunk int) bool { return !e.chunks[chunk].accepted }
	if d != nil && !slices.ContainsFunc(d.chunks, isMissing) {
		e.dispute = nil
		e.run.refute(d)
	}
}

// refute evicts the claimant of work that another worker has done.
func (jr *jobRun) refute(d *dispute) {
	jr.tie = nil
	jr.logger.Warn("another worker has computed what had failed", "claim", d.String(), "reason", d.failure)
	for _, w := range jr.workers.All() {
		if d.isClaimant(w) {
			jr.evict(w, "%s, but another worker can: this machine computes differently from the others", d)
		}
	}
}

// withoutClaimants omits the workers that have an open claim. They would probably fail on other work,
// and so end each generation before it could refute them.
func (jr *jobRun) withoutClaimants(list []*tracker.Worker) []*tracker.Worker {
	return slices.DeleteFunc(slices.Clone(list), jr.isClaimant)
}

func (jr *jobRun) isClaimant(w *tracker.Worker) bool {
	if e := jr.eval; e != nil && e.dispute != nil && e.dispute.isClaimant(w) {
		return true
	}
	return slices.ContainsFunc(jr.disputes, func(d *dispute) bool { return d.isClaimant(w) })
}

// stateBefore returns the state from which the members of a generation began step t, if they have
// agreed on it. That is not known for generations before the last one that failed.
func (jr *jobRun) stateBefore(number uint64, t ids.Step) (state ids.Digest, verified bool) {
	for _, g := range []*generation{jr.gen, jr.recovery.failed} {
		if g != nil && uint64(g.number) == number && g.step(t-1) == nil {
			return g.verifiedState(), true
		}
	}
	return state, false
}

// verifiedState returns the state from which the oldest step in flight began.
func (g *generation) verifiedState() ids.Digest {
	if g.state != (ids.Digest{}) {
		return g.state
	}

	status := g.node.Status()
	if status.State == nil {
		return status.Blob.Digest
	}
	return ids.SumState(status.State)
}

// discardEarlyFailure handles a report that a micro-batch fails with a state that has not been
// verified. If the failure is real, it recurs once the step no longer runs ahead.
func (jr *jobRun) discardEarlyFailure(w *tracker.Worker, f *coordpb.Failure) {
	jr.lockstep = max(jr.lockstep, ids.Step(f.Step))
	if jr.isCurrent(f.Generation) {
		jr.endGeneration(broken,
			fmt.Errorf("%s at step %d, before the previous step was verified: %s", w, f.Step, f.Error))
	}
}
