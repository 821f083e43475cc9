package report

import (
	"fmt"
	"math"
	"slices"
)

// variable is a hyperparameter that a custom grid can sweep.
type variable struct {
	name string
	log  bool
	axis func(rows []row) (x func(row) float64, ticks []tick)
}

// variables are those that a figure can have on an axis.
var variables = []variable{
	{"prompt length c", false, axisOf(func(k row) float64 { return float64(k.length) })},
	{"bottleneck b", false, axisOf(func(k row) float64 { return float64(k.bottleneck) })},
	{"learning rate", true, axisOf(func(k row) float64 { return k.lr })},
	{"training examples", true, shotsAxis},
}

func axisOf(x func(row) float64) func([]row) (func(row) float64, []tick) {
	return func(rows []row) (func(row) float64, []tick) { return x, ticksOf(rows, x) }
}

// swept are the variables in which the rows of any one method differ.
func swept(rows []row) (list []variable) {
	for _, v := range variables {
		x, _ := v.axis(rows)
		for _, method := range distinct(rows, func(k row) string { return k.method }) {
			own := slices.DeleteFunc(slices.Clone(rows), func(k row) bool { return k.method != method })
			if len(distinct(own, x)) > 1 {
				list = append(list, v)
				break
			}
		}
	}
	return list
}

// customFigure plots a custom grid with one panel per task: bars if nothing is swept, lines for one
// variable, and parallel coordinates for several.
func (g *grid) customFigure(model string) *figure {
	rows := g.rowsOf(model)
	over := swept(rows)
	f := &figure{name: "figure-custom"}
	switch len(over) {
	case 0:
		p := panel{title: modelName(model), y: "score", percent: true}
		for _, t := range g.tasks {
			p.names = append(p.names, taskHeading(t))
		}

		for i, k := range rows {
			s := series{name: g.label(k), color: i}
			if placeIn(methodOrder, k.method) < len(methodOrder) {
				s.color = placeIn(methodOrder, k.method)
			}
			for j, t := range g.tasks {
				if cell := g.cells[k][t]; len(cell) > 0 {
					s.points = append(s.points, single(float64(j), cell.mean()))
				}
			}
			p.series = append(p.series, s)
		}

		f.caption = fmt.Sprintf("Scores by task, %s.", modelName(model))
		f.panels = [][]panel{{p}}
	case 1:
		x, ticks := over[0].axis(rows)
		f.panels = g.scorePanels(over[0].name, rows, x, ticks, over[0].log && ticks[0].value > 0)
		f.caption = fmt.Sprintf("Scores over the %s, %s.", over[0].name, modelName(model))
	default:
		f.panels = inLines(1, g.taskPanels(func(t string) panel { return g.parallelPanel(rows, t, over) }))
		f.caption = fmt.Sprintf("Each line is a setting, %s: its values on the axes, and its score on the last one. "+
			"The best setting of each method is bold.", modelName(model))
	}

	return f
}

// parallelPanel returns a parallel coordinates plot of the variables and the score.
func (g *grid) parallelPanel(rows []row, task string, over []variable) panel {
	p := panel{title: taskHeading(task)}
	scored := slices.DeleteFunc(slices.Clone(rows), func(k row) bool { return len(g.cells[k][task]) == 0 })
	if len(scored) == 0 {
		return p
	}

	lines := make([][]point, len(scored))
	add := func(i int, name string, ticks []tick, x func(row) float64) {
		low := ticks[0].value
		high := ticks[len(ticks)-1].value
		place := func(v float64) float64 {
			if low == high {
				return 0.5
			}
			return (v - low) / (high - low)
		}

		a := axis{name: name}
		for _, m := range ticks {
			a.ticks = append(a.ticks, tick{place(m.value), m.label})
		}

		p.axes = append(p.axes, a)
		for j, k := range scored {
			lines[j] = append(lines[j], single(float64(i), place(x(k))))
		}
	}

	for i, v := range over {
		x, ticks := v.axis(scored)
		// Space the values evenly, because they often span orders of magnitude.
		for j := range ticks {
			ticks[j].value = float64(j)
		}
		values := distinct(scored, x)
		add(i, v.name, ticks, func(k row) float64 { return float64(slices.Index(values, x(k))) })
	}

	score := func(k row) float64 { return g.cells[k][task].mean() }
	low := math.Floor(slices.Min(distinct(scored, score))/10) * 10
	add(len(over), "score", scoreTicks(min(low, 90)), score)

	best := map[string]row{}
	for _, k := range scored {
		if b, ok := best[k.method]; !ok || score(k) > score(b) {
			best[k.method] = k
		}
	}

	for j, k := range scored {
		p.series = append(p.series, series{
			name:   methodName(k.method),
			color:  placeIn(methodOrder, k.method),
			points: lines[j],
			thin:   best[k.method] != k,
		})
	}

	return p
}
