package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"gonum.org/v1/gonum/stat"

	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/model/adapter"
)

// figure is a grid of panels, as the paper's figures are.
type figure struct {
	name    string // name is the file name without an extension.
	caption string
	panels  [][]panel // panels is indexed by row and column.
}

// panel is one plot.
type panel struct {
	title, x, y string
	series      []series
	// categories, if set, label the positions 0, 1 and so on of the x axis. Swept values are spaced
	// evenly, because they often span orders of magnitude.
	categories []string
	fractional bool // fractional is set if the y axis is a loss, and not a percentage or a count.
}

// series is a set of points with one entry in the legend.
type series struct {
	name   string
	color  int // color indexes palette.
	points []point
	style  style
}

type style int

const (
	connected style = iota
	separate        // The points have no line between them.
	curve           // A curve has many points, and a band for their range.
	level           // A dashed line between each two points marks a score that does not depend on x.
)

// point has a mean and a range over seeds; low and high equal y if there is one seed.
type point struct {
	x, y, low, high float64
	untrained       bool // untrained is set if that holds for any of its runs.
	lacksSeed       bool
}

func single(x, y float64) point { return point{x: x, y: y, low: y, high: y} }

// add appends a point to the series with the name of s, unless it has no score.
func (p *panel) add(s series, at point) {
	if math.IsNaN(at.y) {
		return
	}
	i := slices.IndexFunc(p.series, func(other series) bool { return other.name == s.name })
	if i < 0 {
		i = len(p.series)
		p.series = append(p.series, s)
	}
	p.series[i].points = append(p.series[i].points, at)
}

// colorOf gives each method the same color in every figure of every report.
func colorOf(r *row) int {
	if r.headAlone {
		return baselineColor
	}
	if r.spec().PromptLayers != "" {
		return len(adapter.Methods())
	}
	return max(0, methodIndex(r))
}

// pointOf returns a row's mean over the columns, and its range over the seeds that all of them have.
func pointOf(r *row, x float64, columns []column) point {
	var measures []measure
	bySeed := map[uint64][]float64{}
	for _, col := range columns {
		measures = append(measures, col.leading())
		for _, run := range cmp.Or(r.cells[col], &cell{}).runs {
			bySeed[run.Spec.Seed] = append(bySeed[run.Spec.Seed], score(run.Metrics, col.lead))
		}
	}

	p := single(x, meanOver(measures, r.meanIn))
	p.untrained = r.isUntrainedIn(measures)
	p.lacksSeed = r.shortfall(measures...) != ""
	for _, scores := range bySeed {
		if len(scores) == len(columns) {
			p.low = min(p.low, stat.Mean(scores, nil))
			p.high = max(p.high, stat.Mean(scores, nil))
		}
	}
	return p
}

const rangeNote = " Points show the mean over seeds, and bars the minimum and maximum. Baselines are gray."

// figures returns the figures that the runs allow.
func (g *grid) figures() (list []figure) {
	for _, split := range slices.Backward(g.splits()) {
		list = append(list, split.scoresFigure())
		for _, model := range g.models {
			var varied []string
			for _, r := range model.rows {
				varied = append(varied, r.varied...)
			}
			slices.Sort(varied)
			for _, name := range slices.Compact(varied) {
				list = append(list, split.settingFigure(model, name))
			}
		}
	}
	for _, model := range g.models {
		list = append(list, g.curvesFigure(model), g.rankFigure(model))
	}
	return slices.DeleteFunc(list, func(f figure) bool { return len(f.panels) == 0 })
}

// figureName returns the name of a file with the grid's scores.
func (g *grid) figureName(parts ...string) string {
	if g.test == nil {
		parts = append([]string{"test"}, parts...)
	}
	return "figure-" + strings.Join(escapeAll(parts, sweep.FileName), "-")
}

// axisName names the mean score over the columns.
func (g *grid) axisName(columns ...column) string {
	var metrics []string
	for _, col := range columns {
		if !slices.Contains(metrics, col.metric) {
			metrics = append(metrics, col.metric)
		}
	}
	name := g.splitName() + " " + strings.Join(metrics, "/") + " (%)"
	if len(columns) > 1 {
		return "mean " + name
	}
	return name
}

// panelTitle is a column's heading without the metric, which the axis names.
func (g *grid) panelTitle(col column) string {
	return strings.Trim(strings.Replace(g.heading(col), col.metric, "", 1), ", ")
}

// legendName names a row by its method and some of its settings, as in "DPT, prompt length 10".
func (r *row) legendName(names []string) string {
	text := r.method()
	for _, name := range names {
		text += ", " + strings.ReplaceAll(name, "_", " ") + " " + cmp.Or(r.settings[name], "none")
	}
	return text
}

// inLines arranges the panels that have any series in rows of the given width.
func inLines(width int, panels ...panel) [][]panel {
	panels = slices.DeleteFunc(panels, func(p panel) bool { return len(p.series) == 0 })
	return slices.Collect(slices.Chunk(panels, width))
}

// scoresFigure puts the models side by side, like the paper's Figure 1. It has points instead of bars,
// because an axis that starts at zero would hide a difference of one point.
func (g *grid) scoresFigure() figure {
	var panels []panel
	if g.hasAverage() {
		panels = append(panels, g.scoresPanel("Average", g.columns))
	} else {
		for _, col := range g.columns {
			panels = append(panels, g.scoresPanel(g.panelTitle(col), []column{col}))
		}
	}
	return figure{
		name:    g.figureName("scores"),
		caption: "The " + g.splitName() + " scores by model and method." + rangeNote,
		panels:  inLines(3, panels...),
	}
}

func (g *grid) scoresPanel(title string, columns []column) panel {
	p := panel{title: title, y: g.axisName(columns...)}
	for i, model := range g.models {
		x := float64(i)
		p.categories = append(p.categories, model.name)
		p.addBaselines(model, columns, x-0.45, x+0.45)
		for _, r := range model.allRows() {
			p.add(series{name: r.legendName(r.varied), color: colorOf(r), style: separate}, pointOf(r, x, columns))
		}
	}
	p.spread(0.7)
	return p
}

// addBaselines draws the mean of each of a model's baselines over the columns, between two positions.
func (p *panel) addBaselines(model *backbone, columns []column, from, to float64) {
	for _, b := range model.baselines.list() {
		var scores []float64
		for _, col := range columns {
			scores = append(scores, b.score(col))
		}

		s := series{name: b.name, color: baselineColor, style: level}
		p.add(s, single(from, stat.Mean(scores, nil)))
		p.add(s, single(to, stat.Mean(scores, nil)))
	}
}

// spread moves the series apart within a width around each category, so that their bars do not overlap.
func (p *panel) spread(width float64) {
	moved := slices.DeleteFunc(slices.Clone(p.series), func(s series) bool { return s.style == level })
	for i, s := range moved {
		for j := range s.points {
			s.points[j].x += width * ((float64(i)+0.5)/float64(len(moved)) - 0.5)
		}
	}
}

// settingFigure plots each task's scores over one setting, like the paper's Figures 4 to 8.
func (g *grid) settingFigure(model *backbone, name string) figure {
	var panels []panel
	if g.hasAverage() {
		panels = append(panels, g.settingPanel(model, name, "Average", g.columns))
	}
	for _, col := range g.columns {
		panels = append(panels, g.settingPanel(model, name, g.panelTitle(col), []column{col}))
	}
	return figure{
		name:    g.figureName(name, model.name),
		caption: fmt.Sprintf("The %s scores of %s by %s.", g.splitName(), model.name, name) + rangeNote,
		panels:  inLines(3, panels...),
	}
}

func (g *grid) settingPanel(model *backbone, name, title string, columns []column) panel {
	p := panel{title: title, x: strings.ReplaceAll(name, "_", " "), y: g.axisName(columns...)}
	byValue := func(a, b *row) int { return cmp.Compare(a.settings.number(name), b.settings.number(name)) }
	for _, r := range slices.SortedStableFunc(slices.Values(model.rows), byValue) {
		value := cmp.Or(r.settings[name], "none")
		if slices.Contains(r.varied, name) && !slices.Contains(p.categories, value) {
			p.categories = append(p.categories, value)
		}
	}

	p.addBaselines(model, columns, -0.5, float64(len(p.categories))-0.5)
	for _, r := range model.allRows() {
		others := slices.DeleteFunc(slices.Clone(r.varied), func(other string) bool { return other == name })
		s := series{name: r.legendName(others), color: colorOf(r)}
		position := slices.Index(p.categories, cmp.Or(r.settings[name], "none"))
		at := pointOf(r, float64(position), columns)

		switch {
		case position < 0 || r.headAlone && slices.Contains(afterFit, name):
			// A level line must not claim a score at the values that its row did not train.
			if value := r.settings[name]; value != "" && value != "0" && !r.headAlone {
				s.name = r.legendName(append(others, name))
			}
			if at.untrained {
				s.name += " (untrained)"
			}
			if at.lacksSeed {
				s.name += " (lacks a seed)"
			}
			s.style = level
			p.add(s, single(-0.5, at.y))
			at = single(float64(len(p.categories))-0.5, at.y)
		case math.IsNaN(r.settings.number(name)) || !slices.Contains(r.varied, name):
			s.style = separate
		}
		p.add(s, at)
	}
	p.spread(0.25)
	return p
}
