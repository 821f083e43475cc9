package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/bootstrap"
)

// winnerMark follows a score that a paired comparison shows to be above those of all other rows.
const winnerMark = "★"

// estimate returns a row's mean over seeds, and over several measures if given. It fails unless all
// of the runs have a tally.
func (r *row) estimate(measures ...measure) (_ bootstrap.Estimate, ok bool) {
	var byMeasure []bootstrap.Estimate
	for _, m := range measures {
		var bySeed []bootstrap.Estimate
		for _, run := range r.cells[m.col].runsWith(m.name) {
			if run.estimates == nil {
				return bootstrap.Estimate{}, false
			}
			var byTask []bootstrap.Estimate
			for _, metric := range selected(run.Metrics, m.name) {
				e, known := run.estimates()[metric.Name]
				if !known {
					return bootstrap.Estimate{}, false
				}
				byTask = append(byTask, e)
			}
			bySeed = append(bySeed, bootstrap.Mean(byTask...))
		}
		if bySeed == nil {
			return bootstrap.Estimate{}, false
		}
		byMeasure = append(byMeasure, bootstrap.OverSeeds(bySeed...))
	}
	return bootstrap.Mean(byMeasure...), true
}

// interval returns the ends of the estimate's interval, which are NaN if there is none.
func (r *row) interval(measures ...measure) (low, high float64) {
	if e, ok := r.estimate(measures...); ok {
		return e.Interval()
	}
	return math.NaN(), math.NaN()
}

// meanOver returns the mean of a value over measures. It is NaN if any value is.
func meanOver(measures []measure, value func(measure) float64) float64 {
	var values samples
	for _, m := range measures {
		values = append(values, value(m))
	}
	return values.mean()
}

// verdict is the result of comparing a model's rows.
type verdict struct {
	winner *row   // winner is nil unless the data supports one.
	text   string // text is empty if there is nothing to compare.
}

// judge compares the row that has the highest mean over the measures with each other row. It must beat
// all of them, so more rows make a false winner no more likely, and need no correction.
func (b *backbone) judge(measures ...measure) verdict {
	mean := func(r *row) float64 { return meanOver(measures, r.meanIn) }
	rows := slices.DeleteFunc(slices.Clone(b.rows), func(r *row) bool { return math.IsNaN(mean(r)) })
	if len(rows) < 2 {
		return verdict{}
	}
	slices.SortStableFunc(rows, func(x, y *row) int { return cmp.Compare(mean(y), mean(x)) })

	var estimates []bootstrap.Estimate
	hasOneSeed := false
	for _, r := range rows {
		for _, m := range measures {
			c := r.cells[m.col]
			if !m.col.isTest() && c.spec().EvalSplit == job.CrossValidation {
				return verdict{text: "the data cannot tell which is best, because cross-validation is not paired."}
			}
			hasOneSeed = hasOneSeed || len(c.runsWith(m.name)) == 1
		}
		e, ok := r.estimate(measures...)
		if !ok {
			return verdict{text: "without intervals, the data cannot tell which is best."}
		}
		estimates = append(estimates, e)
	}

	// The closest rival is the one that the leader is least sure to beat.
	var rival *row
	low, high := math.Inf(1), 0.0
	for i, r := range rows[1:] {
		if l, h := estimates[0].Minus(estimates[i+1]).Interval(); l < low {
			rival, low, high = r, l, h
		}
	}
	leader := rows[0]
	lead := fmt.Sprintf("%q leads %q by %s %s",
		leader.label(), rival.label(), percent(mean(leader)-mean(rival)), intervalText(low, high))

	switch unbeaten := b.baselineAbove(mean(leader), measures); {
	case low <= 0:
		return verdict{text: "the data cannot tell which is best. " + lead + "."}
	case hasOneSeed:
		return verdict{text: lead + ", but with one seed, the data cannot tell whether others would agree."}
	case unbeaten != "":
		return verdict{text: fmt.Sprintf("%s, but does not beat %q.", lead, unbeaten)}
	}
	return verdict{winner: leader, text: lead + ", and wins."}
}

// baselineAbove names a baseline that reaches a score, or returns "".
func (b *backbone) baselineAbove(score float64, measures []measure) string {
	for _, baseline := range b.baselines.list() {
		if meanOver(measures, baseline.scoreIn) >= score {
			return baseline.name
		}
	}
	for _, head := range b.heads {
		if meanOver(measures, head.meanIn) >= score {
			return head.label()
		}
	}
	return ""
}

func intervalText(low, high float64) string { return fmt.Sprintf("[%.1f, %.1f]", low, high) }
