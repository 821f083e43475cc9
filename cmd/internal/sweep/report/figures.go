package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/prompt"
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
	percent     bool     // percent caps the y axis at 100.
	ticks       []tick   // ticks overrides the x axis ticks.
	log         bool     // log makes the x axis logarithmic.
	names       []string // names, if set, are the categories of a bar chart.
	axes        []axis   // axes, if set, select parallel coordinates.
}

// axis is one axis of a parallel coordinates plot, scaled to [0, 1].
type axis struct {
	name  string
	ticks []tick
}

// tick is a mark on the x axis.
type tick struct {
	value float64
	label string
}

// series is one line, or one colour of bars.
type series struct {
	name   string
	color  int // color indexes palette.
	points []point
	dashed bool // dashed marks a constant baseline.
	thin   bool // thin de-emphasizes the line.
}

// point has a mean and a range over seeds; low and high equal y if there is one seed.
type point struct{ x, y, low, high float64 }

// single is a point without a range.
func single(x, y float64) point { return point{x: x, y: y, low: y, high: y} }

// figures returns the preset's figures for each model.
func (g *grid) figures(preset string) []figure {
	var list []figure
	for _, model := range g.models() {
		var f *figure
		switch preset {
		case "table1":
			f = g.averageFigure(model)
		case "fewshot":
			f = g.fewShotFigure(model)
		case "bottleneck":
			f = g.bottleneckFigure(model)
		case "length":
			f = g.lengthFigure(model)
		case "short":
			f = g.shortPromptFigure(model)
		case "overparam":
			f = g.overparametrizedFigure(model)
		case "rank":
			f = g.rankFigure(model)
		case "custom":
			f = g.customFigure(model)
		}

		if f != nil {
			f.name = fmt.Sprintf("%s-%s", f.name, sweep.ModelKey(model))
			if f.hasRanges() {
				f.caption += fmt.Sprintf(" Lines show the mean over %s; bars show the minimum and maximum.",
					format.Count(g.seeds(), "seed"))
			}
			list = append(list, *f)
		}
	}

	return list
}

// rowsOf are the model's rows, in the tables' order.
func (g *grid) rowsOf(model string) []row {
	return slices.DeleteFunc(slices.Clone(g.rows), func(r row) bool { return r.model != model })
}

// averageFigure reproduces Figure 1: a bar chart of each method's average score over the tasks. It
// returns nil if no row has results for all tasks.
func (g *grid) averageFigure(model string) *figure {
	p := panel{title: modelName(model), y: "average score", percent: true, names: []string{""}}
	for _, k := range g.rowsOf(model) {
		if v := g.average(k); !math.IsNaN(v) {
			p.series = append(p.series, series{name: g.label(k), color: len(p.series), points: []point{single(0, v)}})
		}
	}

	if len(p.series) == 0 {
		return nil
	}

	return &figure{
		name:    "figure1-average",
		caption: "Average over all tasks (as the paper's figure 1).",
		panels:  [][]panel{{p}},
	}
}

// linesByMethod returns one series per method, with one point per row. x returns a row's x
// coordinate. value returns its y coordinate and range, or false if the row has no result.
func linesByMethod(rows []row, x func(row) float64, value func(row) (point, bool)) (list []series) {
	for i, method := range methodOrder {
		s := series{name: methodName(method), color: i}
		for _, k := range rows {
			if k.method != method {
				continue
			}
			if p, ok := value(k); ok {
				p.x = x(k)
				s.points = append(s.points, p)
			}
		}

		slices.SortStableFunc(s.points, func(a, b point) int { return cmp.Compare(a.x, b.x) })
		if len(s.points) > 0 {
			list = append(list, s)
		}
	}
	return list
}

// cellOf returns a value function for linesByMethod, which computes the mean and the range over
// seeds of a row's scores on the task.
func (g *grid) cellOf(task string) func(row) (point, bool) {
	return func(k row) (point, bool) {
		s := g.cells[k][task]
		if len(s) == 0 {
			return point{}, false
		}
		return point{y: s.mean(), low: slices.Min(s), high: slices.Max(s)}, true
	}
}

// ticksOf returns a tick for each distinct value of a property.
func ticksOf(rows []row, property func(row) float64) (list []tick) {
	for _, v := range distinct(rows, property) {
		label := "none" // The property does not apply to this method.
		if v > 0 {
			label = strconv.FormatFloat(v, 'f', -1, 64)
		}
		list = append(list, tick{v, label})
	}
	return list
}

// shotsAxis maps training set sizes to a logarithmic axis, with the full set last.
func shotsAxis(rows []row) (x func(row) float64, ticks []tick) {
	most := 1.0
	for _, k := range rows {
		most = max(most, float64(k.shots))
	}

	x = func(k row) float64 {
		if k.shots == 0 { // The row uses the full training set.
			return 2 * most
		}
		return float64(k.shots)
	}

	ticks = ticksOf(rows, x)
	if last := len(ticks) - 1; last >= 0 && ticks[last].value > most {
		ticks[last].label = "all"
	}
	return x, ticks
}

// taskPanels makes a panel for each task and leaves out those without series.
func (g *grid) taskPanels(of func(task string) panel) (list []panel) {
	for _, t := range g.tasks {
		if p := of(t); len(p.series) > 0 {
			list = append(list, p)
		}
	}
	return list
}

// inLines arranges panels in rows of the given width.
func inLines(width int, panels []panel) [][]panel { return slices.Collect(slices.Chunk(panels, width)) }

// fewShotFigure reproduces Figure 4: the score by training set size. With several tasks, the first
// panel shows their average.
func (g *grid) fewShotFigure(model string) *figure {
	rows := g.rowsOf(model)
	shots, ticks := shotsAxis(rows)
	panelOf := func(title string, value func(row) (point, bool)) panel {
		return panel{
			title:   title,
			x:       "training examples",
			y:       "score",
			percent: true,
			ticks:   ticks,
			log:     true,
			series:  linesByMethod(rows, shots, value),
		}
	}

	var panels []panel
	average := panelOf("average", func(k row) (point, bool) {
		v := g.average(k)
		return single(0, v), !math.IsNaN(v)
	})
	if len(average.series) > 0 && len(g.tasks) > 1 {
		panels = append(panels, average)
	}

	tasks := g.taskPanels(func(t string) panel { return panelOf(taskHeading(t), g.cellOf(t)) })
	return &figure{
		name:    "figure4-fewshot",
		caption: fmt.Sprintf("Few-shot setting, %s (as the paper's figure 4).", modelName(model)),
		panels:  inLines(3, append(panels, tasks...)),
	}
}

// scorePanel plots a task's scores over a property of the rows, with a line for each method.
func (g *grid) scorePanel(task, name string, rows []row, x func(row) float64, ticks []tick, log bool) panel {
	return panel{
		title:   taskHeading(task),
		x:       name,
		y:       "score",
		percent: true,
		ticks:   ticks,
		log:     log,
		series:  linesByMethod(rows, x, g.cellOf(task)),
	}
}

// scorePanels arranges a scorePanel for each task.
func (g *grid) scorePanels(name string, rows []row, x func(row) float64, ticks []tick, log bool) [][]panel {
	return inLines(2, g.taskPanels(func(t string) panel { return g.scorePanel(t, name, rows, x, ticks, log) }))
}

// bottleneckFigure reproduces Figures 5 and 10: DPT's score by bottleneck, with the other methods
// as baselines.
func (g *grid) bottleneckFigure(model string) *figure {
	rows := g.rowsOf(model)
	swept := slices.DeleteFunc(slices.Clone(rows), func(k row) bool { return k.method != prompt.DPT })
	bottleneck := func(k row) float64 { return float64(k.bottleneck) }
	ticks := ticksOf(swept, bottleneck)
	panels := g.taskPanels(func(t string) panel {
		p := g.scorePanel(t, "bottleneck b", swept, bottleneck, ticks, false)
		for _, k := range rows {
			s := g.cells[k][t]
			if k.method == prompt.DPT || len(s) == 0 || len(ticks) == 0 {
				continue
			}
			p.series = append(p.series, series{
				name:   methodName(k.method),
				color:  placeIn(methodOrder, k.method),
				dashed: true,
				points: []point{single(ticks[0].value, s.mean()), single(ticks[len(ticks)-1].value, s.mean())},
			})
		}

		return p
	})

	return &figure{
		name: "figure5-bottleneck",
		caption: fmt.Sprintf("Sensitivity to the bottleneck b, %s (as the paper's figures 5 and 10).",
			modelName(model)),
		panels: inLines(2, panels),
	}
}

// lengthFigure is figures 6 and 11: scores over the prompt's length.
func (g *grid) lengthFigure(model string) *figure {
	rows := g.rowsOf(model)
	length := func(k row) float64 { return float64(k.length) }
	return &figure{
		name: "figure6-length",
		caption: fmt.Sprintf("Effect of the prompt's length c, %s (as the paper's figures 6 and 11).",
			modelName(model)),
		panels: g.scorePanels("prompt length c", rows, length, ticksOf(rows, length), false),
	}
}

// shortPromptFigure is figure 7: scores of short prompts and a small bottleneck, bars by method.
func (g *grid) shortPromptFigure(model string) *figure {
	rows := g.rowsOf(model)
	lengths := distinct(rows, func(k row) int { return k.length })
	var names []string
	for _, c := range lengths {
		names = append(names, fmt.Sprintf("c = %d", c))
	}

	category := func(k row) float64 { return float64(slices.Index(lengths, k.length)) }
	panels := g.taskPanels(func(t string) panel {
		return panel{
			title:   taskHeading(t),
			y:       "score",
			percent: true,
			names:   names,
			series:  linesByMethod(rows, category, g.cellOf(t)),
		}
	})

	return &figure{
		name:    "figure7-short",
		caption: fmt.Sprintf("Short prompts and a bottleneck of 2, %s (as the paper's figure 7).", modelName(model)),
		panels:  inLines(2, panels),
	}
}

// overparametrizedFigure is figure 8: scores of large bottlenecks, with their range over seeds.
func (g *grid) overparametrizedFigure(model string) *figure {
	rows := g.rowsOf(model)
	bottleneck := func(k row) float64 { return float64(k.bottleneck) }
	return &figure{
		name:    "figure8-overparam",
		caption: fmt.Sprintf("Large bottlenecks, %s (as the paper's figure 8).", modelName(model)),
		panels:  g.scorePanels("bottleneck b", rows, bottleneck, ticksOf(rows, bottleneck), true),
	}
}

// rankFigure reproduces Figures 3 and 9: the signs of Σ and the rank of the prompt during training.
// It returns nil without rank probe results.
func (g *grid) rankFigure(model string) *figure {
	var entries, ranks []panel
	for _, t := range g.tasks {
		for _, r := range g.results {
			if r.Model != model || r.Task != t {
				continue
			}

			positive := series{name: "positive", color: 3}
			negative := series{name: "negative", color: 1}
			rank := series{name: "rank", color: 2}
			for _, e := range r.Evaluations {
				if e.Probe == nil {
					continue
				}
				step := float64(e.Step)
				positive.points = append(positive.points, single(step, float64(e.Probe.Positive)))
				negative.points = append(negative.points, single(step, float64(e.Probe.Negative)))
				rank.points = append(rank.points, single(step, float64(e.Probe.Rank)))
			}

			if len(rank.points) == 0 {
				continue // This method has no probe.
			}

			entries = append(entries, panel{
				title:  taskTitle(t),
				x:      "step",
				y:      "entries of Σ",
				series: []series{positive, negative},
			})

			ranks = append(ranks, panel{x: "step", y: "rank of P", series: []series{rank}})
			break // The paper shows one seed.
		}
	}

	if len(entries) == 0 {
		return nil
	}

	return &figure{
		name: "figure9-rank",
		caption: fmt.Sprintf("The rank probe, %s: entries of Σ, and the rank of the prompt"+
			" (as the paper's figures 3 and 9).", modelName(model)),
		panels: [][]panel{entries, ranks},
	}
}

// hasRanges reports whether any point is a range.
func (f *figure) hasRanges() bool {
	for _, p := range slices.Concat(f.panels...) {
		for _, s := range p.series {
			for _, v := range s.points {
				if v.low < v.high && p.names == nil {
					return true
				}
			}
		}
	}
	return false
}
