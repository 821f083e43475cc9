package coordinator

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/injected"
)

// outcomesAgree reports whether all ranks report the same outcome of step t. A minority that
// differs computes or reports wrongly: it is expelled and named. Without a majority nobody can say
// who is right, and the job stops rather than guess.
func (c *controller) outcomesAgree(t ids.Step, reports *stepReports) bool {
	votes := map[stepOutcome]int{}
	for rank := range reports.reports {
		votes[reports.outcome(rank)]++
	}
	if _, fails := votes[stepOutcome{fails: true}]; len(votes) == 1 && !fails || injected.Enabled(injected.SkipDigestComparison) {
		return true
	}
	for right, n := range votes {
		if 2*n <= len(reports.reports) {
			continue // at most one has a majority
		}
		if right.fails {
			first := slices.IndexFunc(reports.applyErrors, func(text string) bool { return text != "" })
			c.failJob(t, reports.applyErrors[first])
			return false
		}
		c.expelMinority(t, reports, right, n)
		return false
	}
	why := fmt.Errorf("after step %d the workers report different things and no majority agrees: %s",
		t, reports.describe(c.gen))
	var who []string
	for _, s := range c.gen.ranks {
		who = append(who, s.id)
	}
	if fail := func() { c.fail("%w", why) }; !c.awaitDecider(who, why, fail) {
		fail()
	}
	return false
}

// expelMinority expels the ranks that do not report what n of them do.
func (c *controller) expelMinority(t ids.Step, reports *stepReports, right stepOutcome, n int) {
	gen := c.gen
	c.tie = nil // it is decided
	for rank := range slices.Backward(reports.reports) {
		s, got := gen.ranks[rank], reports.outcome(rank)
		switch {
		case got == right:
		case got.fails:
			c.expel(s, "%s cannot apply step %d (%s), %d of %d workers can: "+
				"this machine computes differently from the others",
				s, t, reports.applyErrors[rank], n, len(reports.reports))
		default:
			c.expel(s, "after step %d %s reports %v, %d of %d workers report %v: "+
				"this machine computes differently from the others",
				t, s, got, n, len(reports.reports), right)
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
		if why := r.applyErrors[rank]; why != "" {
			list[rank] = fmt.Sprintf("%s cannot apply it (%s)", g.ranks[rank], why)
			continue
		}
		list[rank] = fmt.Sprintf("%s has %v", g.ranks[rank], r.outcome(rank))
	}
	return strings.Join(list, ", ")
}
