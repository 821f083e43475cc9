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

// outcomesAgree reports whether all ranks report the same outcome of step t. A minority that
// differs computes or reports wrongly: it is expelled and Name. Without a majority nobody can say
// who is winner, and the job stops rather than guess.
func (g *generation) outcomesAgree(t ids.Step, reports *stepReports) bool {
	votes := map[stepOutcome]int{}
	for rank := range reports.reports {
		votes[reports.outcome(rank)]++
	}
	if _, fails := votes[stepOutcome{fails: true}]; len(votes) == 1 && !fails || injected.Enabled(injected.SkipDigestComparison) {
		return true
	}
	for winner, n := range votes {
		if 2*n <= len(reports.reports) {
			continue // at most one has a majority
		}
		if winner.fails {
			first := slices.IndexFunc(reports.applyErrors, func(text string) bool { return text != "" })
			g.run.failJob(t, reports.applyErrors[first])
			return false
		}
		g.evictMinority(t, reports, winner, n)
		return false
	}
	reason := fmt.Errorf("after step %d the workers report different things and no majority agrees: %s",
		t, reports.describe(g))
	var who []string
	for _, w := range g.ranks {
		who = append(who, w.ID)
	}
	if fail := func() { g.run.fail("%w", reason) }; !g.run.awaitTieBreaker(who, reason, fail) {
		fail()
	}
	return false
}

// evictMinority expels the ranks that do not report what n of them do.
func (g *generation) evictMinority(t ids.Step, reports *stepReports, winner stepOutcome, n int) {
	g.run.tie = nil // it is decided
	for rank := range slices.Backward(reports.reports) {
		w, got := g.ranks[rank], reports.outcome(rank)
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

// stepOutcome is what all ranks know alike after a step.
type stepOutcome struct {
	fails        bool   // the step cannot be applied; nothing else is set
	state        string // the digest's bytes
	lossSum      float64
	tokens       int64
	learningRate float64
	gradNorm     float64
}

func (o stepOutcome) String() string {
	return fmt.Sprintf("state %x, loss sum %v over %d tokens, learning rate %v and gradient norm %v",
		o.state, o.lossSum, o.tokens, o.learningRate, o.gradNorm)
}

// outcome is what a rank reports.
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
	}
}

// describe lists what each rank reports, for an error.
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

// auditedMicroBatches are the micro-batches of a step of n that a second rank computes.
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

// contributionsAgree checks that all contributions to a complete step that more than one worker has
// computed agree, before it is proposed. If not, or if the step settles a audit.Dispute against one of
// its ranks, the step is abandoned.
func (g *generation) contributionsAgree(t ids.Step, reports *stepReports) bool {
	digests, ok := g.reportedDigests(t, reports)
	if !ok {
		return false
	}

	// Workers keep their contributions, and with them what they claim. So all claims count before
	// one of them ends the generation: the next reports would bring the same.
	var open []*audit.Dispute
	for _, micro := range slices.Sorted(maps.Keys(digests)) {
		differ := false
		for _, d := range digests[micro] {
			differ = differ || d.digest != digests[micro][0].digest
		}
		if !differ && g.run.disputes.Find(t, micro) == nil {
			continue
		}
		d := g.run.disputes.Open(t, micro, g.committedStep())
		for _, r := range digests[micro] {
			d.Add(g.ranks[r.rank], audit.Claim{Digest: r.digest})
		}
		open = append(open, d)
	}
	for _, wantDecided := range []bool{true, false} {
		for _, d := range open {
			if _, decided := d.Verdict(); decided == wantDecided && !g.run.resolveDispute(d) {
				return false
			}
		}
	}
	return true
}

// rankDigest is the digest of a contribution that a rank reports.
type rankDigest struct {
	rank   int
	digest ids.Digest
}

// reportedDigests are the digests of contributions to a step, by micro-batch, in the order of the
// ranks. A rank that does not report the ones that it was pending for is expelled.
func (g *generation) reportedDigests(t ids.Step, reports *stepReports) (list map[int][]rankDigest, ok bool) {
	list = map[int][]rankDigest{}
	for rank, r := range reports.reports {
		w, want := g.ranks[rank], reports.digests[rank]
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
				g.run.evict(w, "%s reports a contribution of micro-batch %d to step %d that it was not asked for, "+
					"or a bad digest of it", w, micro, t)
				return nil, false
			}
			list[micro] = append(list[micro], rankDigest{rank, d})
		}
	}
	return list, true
}
