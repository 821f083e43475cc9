package leader

import (
	"crypto/rand"
	"fmt"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/injected"
)

// This file verifies the sums that the ranks apply. A rank's state and its failures depend on what
// its peers have sent it, so they count against it only once those sums are known to be right.

// maxWrongSums is the number of consecutive attempts with wrong sums that blocks a job.
const maxWrongSums = 8

// verification is the state of the checks of sums, which lasts for a job.
type verification struct {
	always    bool     // The ranks have disagreed before, so steps without audits are verified too.
	wrongSums int      // The consecutive attempts whose sums were wrong.
	lockstep  ids.Step // Up to this step, a plan waits until the previous step is complete.
}

// checksumSeed returns the seed with which the sums of a step are verified, or nil if they are not.
func (jr *jobRun) checksumSeed(kind stepKind, audited bool) []byte {
	suspect := jr.recovery.attempts > 0 && kind.failsOnWrongSums()
	if !audited && !jr.verification.always && !suspect {
		return nil
	}

	seed := make([]byte, 32)
	rand.Read(seed)
	return seed
}

// verify reports whether a fully reported step may be committed. Otherwise it has ended the
// generation or the job.
func (jr *jobRun) verify(step *stepProgress) bool {
	if step.seed != nil {
		return jr.contributionsAgree(step) && jr.sumsAreRight(step) && jr.outcomesAgree(step)
	}

	if len(step.ranks) > 1 && !step.allSucceedAlike() && !injected.Enabled(injected.SkipDigestComparison) {
		jr.verification.always = true
		jr.endGeneration(aborted,
			fmt.Errorf("the results of step %d differ or are invalid; repeating it with checksums", step.number))
		return false
	}
	return jr.outcomesAgree(step) && jr.contributionsAgree(step)
}

func (s *stepProgress) allSucceedAlike() bool {
	for _, r := range s.ranks {
		if got := r.outcome(); got.fails || got != s.ranks[0].outcome() {
			return false
		}
	}
	return true
}

// sumsAreRight reports whether every rank has applied the sum of the contributions to a step. If
// not, it evicts the ranks whose own reports prove them wrong, or else retries without the
// suspects.
func (jr *jobRun) sumsAreRight(step *stepProgress) bool {
	list := make([]audit.SumReport, len(step.ranks))
	for rank, r := range step.ranks {
		list[rank] = audit.SumReport{Report: r.report, Shard: r.shard, Numerics: r.worker.Numerics}
	}

	findings := audit.CheckSums(list)
	if len(findings) == 0 || injected.Enabled(injected.SkipSumCheck) {
		jr.verification.wrongSums = 0
		return true
	}

	jr.verification.always = true
	if !findings[0].Proven {
		jr.retryWrongSums(step, findings)
		return false
	}

	for _, f := range findings {
		jr.evict(step.ranks[f.Rank].worker, "in step %d, %s: this machine computes differently from the others",
			step.number, step.describeFinding(f))
	}
	return false
}

// retryWrongSums ends the generation and has its suspects quarantined. It blocks the job if that
// has not helped.
func (jr *jobRun) retryWrongSums(step *stepProgress, findings []audit.Finding) {
	reason := fmt.Errorf("the sums of step %d are wrong: %s", step.number, step.describeFinding(findings[0]))
	jr.verification.wrongSums++
	if jr.verification.wrongSums >= maxWrongSums {
		jr.block("%w; %d attempts have not identified the faulty worker, so remove or replace the suspects",
			reason, maxWrongSums)
		return
	}

	for _, f := range findings {
		if f.Rank == audit.NoRank {
			continue
		}
		report := tracker.FailureReport{
			Reporter: step.ranks[f.Rank].worker,
			Reason:   "wrong sums: " + step.describeFinding(f),
		}
		if f.Peer != audit.NoRank {
			report.Peer = step.ranks[f.Peer].worker
		}
		jr.recovery.reports = append(jr.recovery.reports, report)
	}
	jr.endGeneration(broken, reason)
}

func (s *stepProgress) describeFinding(f audit.Finding) string {
	switch {
	case f.Rank == audit.NoRank:
		return f.Problem
	case f.Peer == audit.NoRank:
		return fmt.Sprintf("%s %s", s.ranks[f.Rank].worker, f.Problem)
	}
	return fmt.Sprintf("%s and %s %s", s.ranks[f.Rank].worker, s.ranks[f.Peer].worker, f.Problem)
}

// stateBefore returns the state from which the members of a generation began step t, if it has been
// verified. That is not known for generations before the last one that failed.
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
	return ids.Sum(status.State)
}

// discardEarlyFailure handles a report that a micro-batch of step t fails with a state that has not
// been verified. If the failure is real, it recurs once the step no longer runs ahead.
func (jr *jobRun) discardEarlyFailure(w *tracker.Worker, f *coordpb.Failure) {
	jr.verification.lockstep = max(jr.verification.lockstep, ids.Step(f.Step))
	if jr.isCurrent(f.Generation) {
		jr.endGeneration(broken,
			fmt.Errorf("%s at step %d, before the previous step was verified: %s", w, f.Step, f.Error))
	}
}

// block stops a job whose workers disagree without a culprit. A queued job lets the others run and
// is tried again later. A standalone job gives up, and can be resumed.
func (jr *jobRun) block(format string, args ...any) {
	if jr.cfg.Policy.StopsOnFailure {
		jr.fail("%w: %w", ErrGaveUp, fmt.Errorf(format, args...))
		return
	}
	jr.unavailable = fmt.Errorf(format, args...)
	jr.endGeneration(retired, errBlocked)
}
