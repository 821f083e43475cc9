package leader

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"slices"

	"google.golang.org/grpc/codes"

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

// checksumSeed returns the seed with which the sums of step t are verified, or nil if they are not.
func (g *generation) checksumSeed(t ids.Step, audited bool) []byte {
	// In a fit, ranks with different sums fail instead of reporting different states.
	retriedFit := g.run.failedGenerations > 0 && g.run.job.Spec.StepKind(t) == coordpb.StepKind_STEP_KIND_FIT
	if !audited && !g.run.verification.always && !retriedFit {
		return nil
	}

	seed := make([]byte, 32)
	rand.Read(seed)
	return seed
}

// isVerified reports whether a fully reported step may be committed. Otherwise it has ended the
// generation or the job.
func (g *generation) isVerified(t ids.Step, reports *stepReports) bool {
	if reports.checksummed {
		return g.contributionsAgree(t, reports) && g.sumsAreRight(t, reports) && g.outcomesAgree(t, reports)
	}

	if len(g.ranks) > 1 && !reports.allSucceedAlike() && !injected.Enabled(injected.SkipDigestComparison) {
		g.run.verification.always = true
		g.run.endGeneration(fmt.Errorf("the results of step %d differ or are invalid; repeating it with checksums", t))
		g.run.regroupNow()
		return false
	}
	return g.outcomesAgree(t, reports) && g.contributionsAgree(t, reports)
}

func (r *stepReports) allSucceedAlike() bool {
	for rank := range r.reports {
		if got := r.outcome(rank); got.fails || got != r.outcome(0) {
			return false
		}
	}
	return true
}

// sumsAreRight reports whether every rank has applied the sum of the contributions to step t. If
// not, it evicts the ranks whose own reports prove them wrong, or else retries without the
// suspects.
func (g *generation) sumsAreRight(t ids.Step, reports *stepReports) bool {
	list := make([]audit.SumReport, len(g.ranks))
	for rank, w := range g.ranks {
		list[rank] = audit.SumReport{Report: reports.reports[rank], Shard: reports.shard[rank], Numerics: w.Numerics}
	}

	findings := audit.CheckSums(list)
	if len(findings) == 0 || injected.Enabled(injected.SkipSumCheck) {
		g.run.verification.wrongSums = 0
		return true
	}

	g.run.verification.always = true
	if !findings[0].Proven {
		g.retryWrongSums(t, findings)
		return false
	}

	for _, f := range findings {
		g.run.evict(g.ranks[f.Rank], "in step %d, %s: this machine computes differently from the others",
			t, g.describeFinding(f))
	}
	return false
}

// retryWrongSums ends the generation and has its suspects quarantined. It blocks the job if that
// has not helped.
func (g *generation) retryWrongSums(t ids.Step, findings []audit.Finding) {
	jr := g.run
	reason := fmt.Errorf("the sums of step %d are wrong: %s", t, g.describeFinding(findings[0]))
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
		report := tracker.FailureReport{Reporter: g.ranks[f.Rank], Reason: "wrong sums: " + g.describeFinding(f)}
		if f.Peer != audit.NoRank {
			report.Peer = g.ranks[f.Peer]
		}
		jr.failures = append(jr.failures, report)
	}
	jr.endGeneration(reason)
}

func (g *generation) describeFinding(f audit.Finding) string {
	switch {
	case f.Rank == audit.NoRank:
		return f.Problem
	case f.Peer == audit.NoRank:
		return fmt.Sprintf("%s %s", g.ranks[f.Rank], f.Problem)
	}
	return fmt.Sprintf("%s and %s %s", g.ranks[f.Rank], g.ranks[f.Peer], f.Problem)
}

// onUpdateFailure records that a rank cannot apply step t. The other ranks' reports will show
// whether the job, this worker or a peer is at fault. r holds what the rank has computed, if
// anything.
func (g *generation) onUpdateFailure(rank int, t ids.Step, r *coordpb.Report, reason string) {
	w := g.ranks[rank]
	if oldest := g.oldestUnreported(rank); oldest != t {
		w.Close(codes.InvalidArgument, "%s reports a failure of step %d before step %d", w, t, oldest)
		return
	}

	// The rank leaves its group, which may end the generation in the next step before all have
	// reported.
	g.run.verification.lockstep = max(g.run.verification.lockstep, t+1)
	reports := g.steps[t]
	reports.applyErrors[rank] = cmp.Or(reason, "no reason given")
	g.addReport(t, reports, rank, cmp.Or(r, &coordpb.Report{}))
}

// oldestUnreported returns the earliest step in flight that a rank has not reported. One must
// exist.
func (g *generation) oldestUnreported(rank int) ids.Step {
	var unreported []ids.Step
	for t, reports := range g.steps {
		if reports.reports[rank] == nil {
			unreported = append(unreported, t)
		}
	}
	return slices.Min(unreported)
}

// stateBefore returns the state from which the members of a generation began step t, if it has been
// verified. That is not known for generations before the last one that failed.
func (jr *jobRun) stateBefore(number uint64, t ids.Step) (state ids.Digest, verified bool) {
	for _, g := range []*generation{jr.gen, jr.lastGen} {
		if g != nil && uint64(g.number) == number && g.steps[t-1] == nil {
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
		jr.endGeneration(fmt.Errorf("%s at step %d, before the previous step was verified: %s", w, f.Step, f.Error))
	}
}

// block stops a job whose workers disagree without a culprit. A queued job lets the others run and
// is tried again later. A standalone job stops its replica, and can be resumed.
func (jr *jobRun) block(format string, args ...any) {
	if !jr.cfg.Queue {
		jr.fail(format, args...)
		return
	}
	jr.unavailable = fmt.Errorf(format, args...)
	jr.gen = nil
}
