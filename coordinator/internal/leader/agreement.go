package leader

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/internal/injected"
)

// outcomesAgree reports whether all ranks report the same outcome for step t. They must be known to
// have applied the same sums, because a dissenting minority is evicted. Without a majority, the job
// waits for a tie-breaker and is then blocked.
func (g *generation) outcomesAgree(t ids.Step, reports *stepReports) bool {
	votes := map[stepOutcome]int{}
	for rank := range reports.reports {
		votes[reports.outcome(rank)]++
	}

	_, fails := votes[stepOutcome{fails: true}]
	unanimousSuccess := len(votes) == 1 && !fails
	if unanimousSuccess || injected.Enabled(injected.SkipDigestComparison) {
		return true
	}

	for winner, n := range votes {
		if 2*n <= len(reports.reports) {
			continue
		}
		if winner.fails {
			first := slices.IndexFunc(reports.applyErrors, func(text string) bool { return text != "" })
			g.run.failJob(t, reports.applyErrors[first])
			return false
		}
		g.evictMinority(t, reports, winner, n)
		return false
	}

	reason := fmt.Errorf("workers disagree about step %d and no majority agrees: %s",
		t, reports.describe(g))
	var voters []string
	for _, w := range g.ranks {
		voters = append(voters, w.ID)
	}

	block := func() { g.run.block("%w", reason) }
	if !g.run.awaitTieBreaker(voters, reason, block) {
		block()
	}
	return false
}

// evictMinority evicts the ranks that disagree with winner, which has n votes.
func (g *generation) evictMinority(t ids.Step, reports *stepReports, winner stepOutcome, n int) {
	g.run.tie = nil
	for rank := range slices.Backward(reports.reports) {
		w := g.ranks[rank]
		got := reports.outcome(rank)
		switch {
		case got == winner:
		case got.fails:
			g.run.evict(w, "%s cannot apply step %d (%s), %d of %d workers can: "+
				"this machine computes differently from the others",
				w, t, reports.applyErrors[rank], n, len(reports.reports))
		default:
			g.run.evict(w, "after step %d %s reports %v, %d of %d workers report %v: "+
				"this machine computes differently from the others",
				t, w, got, n, len(reports.reports), winner)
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

func (r *stepReports) outcome(rank int) stepOutcome {
	if r.applyErrors[rank] != "" {
		return stepOutcome{fails: true}
	}

	m := r.reports[rank]
	return stepOutcome{
		state:        string(m.StateDigest),
		lossSum:      m.LossSum,
		tokens:       m.Tokens,
		learningRate: m.LearningRate,
		gradNorm:     m.GradNorm,
		fit:          string(m.Fit),
	}
}

func (r *stepReports) describe(g *generation) string {
	list := make([]string, len(r.reports))
	for rank := range r.reports {
		if reason := r.applyErrors[rank]; reason != "" {
			list[rank] = fmt.Sprintf("%s cannot apply it (%s)", g.ranks[rank], reason)
			continue
		}
		list[rank] = fmt.Sprintf("%s has %v", g.ranks[rank], r.outcome(rank))
	}
	return strings.Join(list, ", ")
}

// auditedMicroBatches selects which of the n micro-batches of step t a second rank recomputes.
func (g *generation) auditedMicroBatches(t ids.Step, n int) map[int]bool {
	if g.cfg.Audit <= 0 || len(g.ranks) < 2 {
		return nil
	}
	list := map[int]bool{}
	for i := range n {
		if audit.Sampled(g.run.job.Spec.Seed, t, i, g.cfg.Audit) && g.run.disputes.Find(t, i) == nil {
			list[i] = true
		}
	}
	return list
}

// contributionsAgree compares the digests of the micro-batches that several workers computed. It
// returns false if the step must be abandoned, because a dispute is unresolved or a rank was
// evicted.
func (g *generation) contributionsAgree(t ids.Step, reports *stepReports) bool {
	digests, ok := g.reportedDigests(t, reports)
	if !ok {
		return false
	}

	// Record all claims before any dispute ends the generation. Workers cache their contributions,
	// so a retry would only repeat the same digests.
	var open []*audit.Dispute
	for _, micro := range slices.Sorted(maps.Keys(digests)) {
		first := digests[micro][0]
		differ := slices.ContainsFunc(digests[micro], func(d rankDigest) bool {
			return d.digest != first.digest && g.ranks[d.rank].Numerics == g.ranks[first.rank].Numerics
		})
		if !differ && g.run.disputes.Find(t, micro) == nil {
			continue
		}

		d := g.run.disputes.Open(t, micro, g.committedStep())
		state := g.verifiedState()
		for _, r := range digests[micro] {
			d.AddFrom(state, g.ranks[r.rank], audit.Claim{Digest: r.digest})
		}
		open = append(open, d)
	}

	// Resolve the disputes that have a verdict first.
	for _, wantDecided := range []bool{true, false} {
		for _, d := range open {
			if _, decided := d.Verdict(); decided != wantDecided {
				continue
			}
			if proceed := g.run.resolveDispute(d); !proceed {
				return false
			}
		}
	}

	return true
}

type rankDigest struct {
	rank   int
	digest ids.Digest
}

// reportedDigests groups the reported contribution digests by micro-batch, in rank order. It evicts
// a rank that did not report exactly the requested digests.
func (g *generation) reportedDigests(t ids.Step, reports *stepReports) (list map[int][]rankDigest, ok bool) {
	list = map[int][]rankDigest{}
	for rank, r := range reports.reports {
		w := g.ranks[rank]
		want := reports.digests[rank]
		if len(r.Contributions) != len(want) {
			g.run.evict(w, "%s reports the digests of %d contributions to step %d, want %d",
				w, len(r.Contributions), t, len(want))
			return nil, false
		}

		for _, p := range r.Contributions {
			micro := int(p.MicroBatch)
			d, err := ids.DigestOf(p.Digest)
			again := slices.ContainsFunc(list[micro], func(o rankDigest) bool { return o.rank == rank })
			if again || err != nil || !want[micro] {
				g.run.evict(w, "%s reports an unrequested or malformed digest for micro-batch %d of step %d",
					w, micro, t)
				return nil, false
			}
			list[micro] = append(list[micro], rankDigest{rank, d})
		}
	}

	return list, true
}
