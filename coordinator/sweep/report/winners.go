package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"gonum.org/v1/gonum/stat"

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
	var values []float64
	for _, m := range measures {
		values = append(values, value(m))
	}
	return stat.Mean(values, nil)
}

// verdict is the result of comparing a model's rows.
type verdict struct {
	winner *row   // winner is nil unless the data supports one.
	text   string // text is empty if there is nothing to compare.
}

// contest is the comparison of one model's rows in the column of a table with an index.
type contest struct {
	model  *backbone
	column int
}

// judgeTable decides every winner of a table. Each further contest is another chance for a false winner,
// so they share the error rate of 5%.
func (g *grid) judgeTable(columns []scoreColumn) map[contest]verdict {
	ranked := map[contest][]*row{}
	for i, c := range columns {
		// The best of many evaluations beats the best of few even if the methods are equal.
		if slices.ContainsFunc(c.measures, func(m measure) bool { return g.choseStates(m.col) }) {
			continue
		}
		for _, model := range g.models {
			if rows := model.rank(c.measures); len(rows) > 1 {
				ranked[contest{model, i}] = rows
			}
		}
	}

	verdicts := map[contest]verdict{}
	for c, rows := range ranked {
		verdicts[c] = g.judge(c.model, rows, columns[c.column].measures, len(ranked))
	}
	return verdicts
}

// rank returns the rows that have a mean over the measures, the highest first.
func (b *backbone) rank(measures []measure) []*row {
	mean := func(r *row) float64 { return meanOver(measures, r.meanIn) }
	rows := slices.DeleteFunc(slices.Clone(b.rows), func(r *row) bool { return math.IsNaN(mean(r)) })
	slices.SortStableFunc(rows, func(x, y *row) int { return cmp.Compare(mean(y), mean(x)) })
	return rows
}

// judge compares the first of the ranked rows with each other one, in one of a table's contests. It must
// beat all of them, so more rows make a false winner no more likely, and need no correction.
func (g *grid) judge(model *backbone, rows []*row, measures []measure, contests int) verdict {
	if slices.ContainsFunc(measures, func(m measure) bool { return g.lacksRuns(model, m) }) {
		return verdict{text: "there is no winner while a compared run lacks its score."}
	}
	var estimates []bootstrap.Estimate
	for _, r := range rows {
		e, ok := r.estimate(measures...)
		if !ok || e.Withheld != "" {
			return verdict{text: "without intervals, the data cannot tell which is best."}
		}
		estimates = append(estimates, e)
	}

	// The closest rival is the one that the leader is least sure to beat.
	var rival *row
	var closest bootstrap.Estimate
	leastLead := math.Inf(1)
	for i, r := range rows[1:] {
		difference := estimates[0].Minus(estimates[i+1])
		if low, _ := difference.JointInterval(contests); low < leastLead {
			rival, closest, leastLead = r, difference, low
		}
	}
	leader := rows[0]
	low, high := closest.Interval()
	lead := fmt.Sprintf("%q leads %q by %s %s",
		leader.label(), rival.label(), percent(closest.Value), intervalText(low, high))

	switch unbeaten := model.baselineAbove(leader, measures); {
	case low <= 0:
		return verdict{text: "the data cannot tell which is best. " + lead + "."}
	case leastLead <= 0:
		return verdict{text: fmt.Sprintf("%s, but among %d comparisons, that may be chance.", lead, contests)}
	case slices.ContainsFunc(rows, func(r *row) bool { return r.seeds() == 1 }):
		return verdict{text: lead + ", but with one seed, the data cannot tell whether others would agree."}
	case leader.isUntrainedIn(measures):
		return verdict{text: lead + ", but with an untrained state."}
	case unbeaten != "":
		return verdict{text: fmt.Sprintf("%s, but does not beat %q.", lead, unbeaten)}
	}
	return verdict{winner: leader, text: lead + ", and wins."}
}

// isUntrainedIn reports whether an untrained state has contributed to the row's mean over the measures.
func (r *row) isUntrainedIn(measures []measure) bool {
	return slices.ContainsFunc(measures, func(m measure) bool { return r.cells[m.col].untrained() > 0 })
}

// baselineAbove names a baseline that reaches a row's score, or returns "". Most baselines have no test
// score, so those are compared on the validation rows.
func (b *backbone) baselineAbove(r *row, measures []measure) string {
	var validated []measure
	for _, m := range measures {
		validated = append(validated, measure{m.col.validation(), m.name})
	}
	reaches := func(score func(measure) float64) bool {
		compared := measures
		if math.IsNaN(meanOver(measures, score)) {
			compared = validated
		}
		return meanOver(compared, score) >= meanOver(compared, r.meanIn)
	}

	for _, baseline := range b.baselines.list() {
		if reaches(baseline.scoreIn) {
			return baseline.name
		}
	}
	for _, head := range b.heads {
		if reaches(head.meanIn) {
			return head.label()
		}
	}
	return ""
}

func intervalText(low, high float64) string { return fmt.Sprintf("[%.1f, %.1f]", low, high) }
