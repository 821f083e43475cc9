package leader

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/injected"
)

// outcomesAgree reports whether all ranks report the same outcome for a step. They must be known to
// have applied the same sums, because a dissenting minority is evicted. Without a majority, the job
// waits for a tie-breaker and is then blocked.
func (jr *jobRun) outcomesAgree(step *stepProgress) bool {
	votes := map[stepOutcome]int{}
	for _, r := range step.ranks {
		votes[r.outcome()]++
	}

	_, fails := votes[stepOutcome{fails: true}]
	unanimousSuccess := len(votes) == 1 && !fails
	if unanimousSuccess || injected.Enabled(injected.SkipDigestComparison) {
		return true
	}

	for winner, n := range votes {
		if 2*n <= len(step.ranks) {
			continue
		}
		if winner.fails {
			first := slices.IndexFunc(step.ranks, func(r *rankProgress) bool { return r.applyError != "" })
			jr.failJob(step.number, step.ranks[first].applyError)
			return false
		}
		jr.evictMinority(step, winner, n)
		return false
	}

	reason := fmt.Errorf("workers disagree about step %d and no majority agrees: %s",
		step.number, step.describeOutcomes())
	var voters []string
	for _, w := range jr.gen.ranks {
		voters = append(voters, w.ID)
	}

	block := func() { jr.block("%w", reason) }
	if !jr.awaitTieBreaker(voters, reason, block) {
		block()
	}
	return false
}

// evictMinority evicts the ranks that disagree with winner, which has n votes.
func (jr *jobRun) evictMinority(step *stepProgress, winner stepOutcome, n int) {
	jr.tie = nil
	for _, r := range slices.Backward(step.ranks) {
		w := r.worker
		got := r.outcome()
		switch {
		case got == winner:
		case got.fails:
			jr.evict(w, "%s cannot apply step %d (%s), %d of %d workers can: "+
				"this machine computes differently from the others",
				w, step.number, r.applyError, n, len(step.ranks))
		default:
			jr.evict(w, "after step %d %s reports %v, %d of %d workers report %v: "+
				"this machine computes differently from the others",
				step.number, w, got, n, len(step.ranks), winner)
		}
	}
}

// stepOutcome holds the values that must be identical on all ranks after a step.
type stepOutcome struct {
	fails        bool // The update failed; the other fields are unset.
	state        string
	lossSum      float64
	tokens       int64
	learningRate float64
	gradNorm     float64
	fit          string
}

func (o stepOutcome) String() string {
	return fmt.Sprintf("state %x, loss sum %v over %d tokens, learning rate %v and gradient norm %v",
		o.state, o.lossSum, o.tokens, o.learningRate, o.gradNorm)
}

func (r *rankProgress) outcome() stepOutcome {
	if r.applyError != "" {
		return stepOutcome{fails: true}
	}

	m := r.report
	return stepOutcome{
		state:        string(m.StateDigest),
		lossSum:      m.LossSum,
		tokens:       m.Tokens,
		learningRate: m.LearningRate,
		gradNorm:     m.GradNorm,
		fit:          string(m.Fit),
	}
}

func (s *stepProgress) describeOutcomes() string {
	list := make([]string, len(s.ranks))
	for rank, r := range s.ranks {
		list[rank] = fmt.Sprintf("%s has %v", r.worker, r.outcome())
		if r.applyError != "" {
			list[rank] = fmt.Sprintf("%s cannot apply it (%s)", r.worker, r.applyError)
		}
	}
	return strings.Join(list, ", ")
}

// auditedMicroBatches selects which of the n micro-batches of step t a second rank recomputes.
func (jr *jobRun) auditedMicroBatches(t ids.Step, n int) map[int]bool {
	if jr.cfg.Audit <= 0 || len(jr.gen.ranks) < 2 {
		return nil
	}
	list := map[int]bool{}
	for i := range n {
		if audit.Sampled(jr.job.Spec.Seed, t, i, jr.cfg.Audit) && jr.disputes.Find(t, i) == nil {
			list[i] = true
		}
	}
	return list
}

// contributionsAgree compares the digests of the micro-batches that several workers computed. It
// returns false if the step must be abandoned, because a dispute is unresolved or a rank was
// evicted.
func (jr *jobRun) contributionsAgree(step *stepProgress) bool {
	digests, ok := jr.reportedDigests(step)
	if !ok {
		return false
	}

	// Record all claims before any dispute ends the generation. Workers cache their contributions,
	// so a retry would only repeat the same digests.
	var open []*audit.Dispute
	for _, micro := range slices.Sorted(maps.Keys(digests)) {
		first := digests[micro][0]
		differ := slices.ContainsFunc(digests[micro], func(d rankDigest) bool {
			return d.digest != first.digest && d.worker.Numerics == first.worker.Numerics
		})
		if !differ && jr.disputes.Find(step.number, micro) == nil {
			continue
		}

		d := jr.disputes.Open(step.number, micro, jr.committedStep())
		state := jr.gen.verifiedState()
		for _, r := range digests[micro] {
			d.AddFrom(state, r.worker, audit.Claim{Digest: r.digest})
		}
		open = append(open, d)
	}

	// Resolve the disputes that have a verdict first.
	for _, wantDecided := range []bool{true, false} {
		for _, d := range open {
			if _, decided := d.Verdict(); decided != wantDecided {
				continue
			}
			if proceed := jr.resolveDispute(d); !proceed {
				return false
			}
		}
	}

	return true
}

type rankDigest struct {
	worker *tracker.Worker
	digest ids.Digest
}

// reportedDigests groups the reported contribution digests by micro-batch, in rank order. It evicts
// a rank that did not report exactly the requested digests.
func (jr *jobRun) reportedDigests(step *stepProgress) (list map[int][]rankDigest, ok bool) {
	list = map[int][]rankDigest{}
	for _, r := range step.ranks {
		w := r.worker
		want := r.digests
		if len(r.report.Contributions) != len(want) {
			jr.evict(w, "%s reports the digests of %d contributions to step %d, want %d",
				w, len(r.report.Contributions), step.number, len(want))
			return nil, false
		}

		for _, p := range r.report.Contributions {
			micro := int(p.MicroBatch)
			d, err := ids.DigestOf(p.Digest)
			again := slices.ContainsFunc(list[micro], func(o rankDigest) bool { return o.worker == w })
			if again || err != nil || !want[micro] {
				jr.evict(w, "%s reports an unrequested or malformed digest for micro-batch %d of step %d",
					w, micro, step.number)
				return nil, false
			}
			list[micro] = append(list[micro], rankDigest{w, d})
		}
	}

	return list, true
}
