package report

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"gonum.org/v1/gonum/stat"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/model/prompt"
)

// curvesFigure shows how each row's score and loss have developed during training.
func (g *grid) curvesFigure(model *backbone) figure {
	var scores, losses []panel
	for _, col := range g.columns {
		score := panel{title: g.panelTitle(col), x: "step", y: g.axisName(col)}
		loss := panel{title: score.title, x: "step", y: g.splitName() + " loss", fractional: true}
		var last float64
		for _, r := range model.rows {
			c := r.cells[col]
			if c == nil {
				continue
			}
			s := series{name: r.legendName(r.varied) + r.shortfall(col.leading()), color: colorOf(r), style: curve}
			if slices.ContainsFunc(c.runs, (*finishedRun).hasSampledEvaluations) {
				score.title = strings.TrimPrefix(g.panelTitle(col)+", evaluated on a sample", ", ")
				loss.title = score.title
			}
			for _, at := range curveOf(c, (*finishedRun).scoreAt) {
				score.add(s, at)
				last = max(last, at.x)
			}
			for _, at := range curveOf(c, (*finishedRun).lossAt) {
				loss.add(s, at)
			}
		}
		if last > 0 {
			score.addBaselines(model, []column{col}, 0, last)
			scores = append(scores, score)
			losses = append(losses, loss)
		}
	}

	f := figure{
		name: g.figureName("curves", model.name),
		caption: fmt.Sprintf("Learning curves of %s. Lines show the mean over seeds at the steps that all of them "+
			"evaluated, and bands the minimum and maximum.", model.name),
	}
	for i := range scores {
		f.panels = append(f.panels, []panel{scores[i], losses[i]})
	}
	return f
}

// curveOf returns a value's mean and range over the runs of a cell, or nil if that has fewer than two
// points. It omits the steps that a run lacks, because the mean would jump where a seed stopped early.
func curveOf(c *cell, value func(*finishedRun, outputs.EvalLine) float64) (points []point) {
	byStep := map[ids.Step][]float64{}
	for _, r := range c.runs {
		for _, e := range r.Evaluations {
			if v := value(r, e); !math.IsNaN(v) {
				byStep[e.Step] = append(byStep[e.Step], v)
			}
		}
	}

	for _, step := range slices.Sorted(maps.Keys(byStep)) {
		if s := byStep[step]; len(s) == len(c.runs) {
			mean := stat.Mean(s, nil)
			points = append(points, point{x: float64(step), y: mean, low: slices.Min(s), high: slices.Max(s)})
		}
	}
	if len(points) < 2 {
		return nil
	}
	return points
}

func (r *finishedRun) hasSampledEvaluations() bool {
	return slices.ContainsFunc(r.Evaluations, func(e outputs.EvalLine) bool { return e.Sampled })
}

// scoreAt returns an evaluation's score on the same rows as the run's other ones, or NaN. A run that
// evaluates a sample scores its candidates on all rows, and keeps only their selection score on the sample.
func (r *finishedRun) scoreAt(e outputs.EvalLine) float64 {
	metrics := metricsOf(e)
	if e.Sampled || !r.hasSampledEvaluations() {
		return score(metrics, r.lead)
	}
	if selection, _ := r.Spec.ScoreOf(metrics); e.Sample != nil && selection.Name == metricName(metrics, r.lead) {
		return e.Sample.Score
	}
	return math.NaN()
}

// lossAt is like scoreAt for the loss.
func (r *finishedRun) lossAt(e outputs.EvalLine) float64 {
	switch {
	case e.Sampled || !r.hasSampledEvaluations():
		return e.Loss
	case e.Sample != nil:
		return e.Sample.Loss
	}
	return math.NaN()
}

// rankFigure shows the signs of Σ and the rank of the prompt during training, like the paper's
// Figures 3 and 9. Like those, it shows one run per task.
func (g *grid) rankFigure(model *backbone) figure {
	var entries, ranks []panel
	for _, col := range g.columns {
		i := slices.IndexFunc(model.rows, func(r *row) bool {
			return r.cells[col] != nil && r.cells[col].runs[0].Evaluations[0].Probe != nil
		})
		if i < 0 {
			continue
		}

		signs := panel{title: strings.ToUpper(g.specOf(col).Task), x: "step", y: "entries of Σ"}
		rank := panel{x: "step", y: "rank of P"}
		for _, e := range model.rows[i].cells[col].runs[0].Evaluations {
			var probe prompt.Probe
			if json.Unmarshal(e.Probe, &probe) != nil {
				continue
			}
			step := float64(e.Step)
			signs.add(series{name: "positive", color: 5}, single(step, float64(probe.Positive)))
			signs.add(series{name: "negative", color: 6}, single(step, float64(probe.Negative)))
			rank.add(series{name: "rank", color: colorOf(model.rows[i])}, single(step, float64(probe.Rank)))
		}
		entries = append(entries, signs)
		ranks = append(ranks, rank)
	}

	return figure{
		name:    g.figureName("rank", model.name),
		caption: fmt.Sprintf("The rank probe on %s: the entries of Σ, and the rank of the prompt.", model.name),
		panels:  inLines(max(1, len(entries)), slices.Concat(entries, ranks)...),
	}
}
