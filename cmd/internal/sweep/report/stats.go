// Package report renders a sweep's results as tables in the layout of the paper's Tables 1 and 3,
// and as figures in the layout of its Figures 1 and 3 to 11.
package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// row identifies a table row or a series: a sweep.Run without its task and seed.
type row struct {
	model      string
	shots      int
	method     string
	length     int
	bottleneck int
	lr         float64
}

// samples holds the scores of one cell, one per seed.
type samples []float64

// mean is the average; NaN without samples.
func (s samples) mean() float64 {
	var sum float64
	for _, v := range s {
		sum += v
	}
	return sum / float64(len(s))
}

// deviation is the sample standard deviation, as in the paper's Table 3; NaN of fewer than two
// samples.
func (s samples) deviation() float64 {
	if len(s) < 2 {
		return math.NaN()
	}
	m := s.mean()
	var sum float64
	for _, v := range s {
		sum += (v - m) * (v - m)
	}
	return math.Sqrt(sum / float64(len(s)-1))
}

// grid indexes results by row and task. It is immutable.
type grid struct {
	rows       []row    // rows is sorted by model, shots, method and sizes.
	tasks      []string // tasks is in the paper's order.
	cells      map[row]map[string]samples
	parameters map[row]int64 // parameters counts trainable parameters.
	results    []sweep.Result
}

// methodOrder lists the names of the methods in the order of the paper's tables.
var methodOrder = func() (names []string) {
	for _, m := range adapter.Methods() {
		names = append(names, m.Name)
	}
	return names
}()

func newGrid(results []sweep.Result) *grid {
	g := &grid{cells: map[row]map[string]samples{}, parameters: map[row]int64{}, results: results}
	models := map[string]int{} // Models are ordered by first appearance.
	for _, r := range results {
		k := rowOf(r)
		if _, ok := models[r.Model]; !ok {
			models[r.Model] = len(models)
		}

		if g.cells[k] == nil {
			g.cells[k] = map[string]samples{}
			g.rows = append(g.rows, k)
			g.parameters[k] = r.Parameters
		}

		g.cells[k][r.Task] = append(g.cells[k][r.Task], r.Headline())
		if !slices.Contains(g.tasks, r.Task) {
			g.tasks = append(g.tasks, r.Task)
		}
	}

	taskOrder := dataset.PaperOrder()
	slices.SortStableFunc(g.tasks, func(a, b string) int {
		return cmp.Compare(placeIn(taskOrder, a), placeIn(taskOrder, b))
	})

	slices.SortStableFunc(g.rows, func(a, b row) int {
		return cmp.Or(
			cmp.Compare(models[a.model], models[b.model]),
			cmp.Compare(a.shots, b.shots),
			cmp.Compare(placeIn(methodOrder, a.method), placeIn(methodOrder, b.method)),
			cmp.Compare(a.length, b.length),
			cmp.Compare(a.bottleneck, b.bottleneck),
			cmp.Compare(a.lr, b.lr),
		)
	})

	return g
}

func rowOf(r sweep.Result) row {
	return row{
		model:      r.Model,
		shots:      r.Shots,
		method:     r.Method,
		length:     r.PromptLength,
		bottleneck: r.Bottleneck,
		lr:         r.LR,
	}
}

// placeIn returns the index of name in order. Unknown names sort last.
func placeIn(order []string, name string) int {
	if i := slices.Index(order, name); i >= 0 {
		return i
	}
	return len(order)
}

// average is the row's mean over all tasks of the grid; NaN if it lacks one of them.
func (g *grid) average(k row) float64 {
	var sum float64
	for _, t := range g.tasks {
		sum += g.cells[k][t].mean()
	}
	return sum / float64(len(g.tasks))
}

// distinct lists the values of one property of the rows, sorted.
func distinct[T cmp.Ordered](rows []row, property func(row) T) []T {
	var list []T
	for _, r := range rows {
		list = append(list, property(r))
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// models lists the models in the order of the rows.
func (g *grid) models() []string {
	var list []string
	for _, r := range g.rows {
		list = append(list, r.model)
	}
	return slices.Compact(list)
}

// methodName is the title of a method in tables and figures, or its name if this build does not
// know it.
func methodName(name string) string {
	m, err := adapter.LookupMethod(name)
	if err != nil {
		return name
	}
	return m.Title
}

// label returns a row's method and the hyperparameters that distinguish it.
func (g *grid) label(k row) string {
	same := slices.DeleteFunc(slices.Clone(g.rows), func(r row) bool { return r.method != k.method })
	name := methodName(k.method)
	if len(distinct(same, func(r row) int { return r.length })) > 1 {
		name += fmt.Sprintf(", c = %d", k.length)
	}
	if len(distinct(same, func(r row) int { return r.bottleneck })) > 1 {
		name += fmt.Sprintf(", b = %d", k.bottleneck)
	}
	if len(distinct(same, func(r row) float64 { return r.lr })) > 1 {
		name += fmt.Sprintf(", lr = %g", k.lr)
	}

	if len(distinct(g.rows, func(r row) int { return r.shots })) > 1 {
		if k.shots == 0 {
			return name + ", all examples"
		}
		name += fmt.Sprintf(", %d shots", k.shots)
	}

	return name
}

// modelName returns a model's display name.
func modelName(model string) string {
	if model == "" {
		return "embedded toy T5"
	}
	return sweep.ModelName(model)
}

// countText is a number of parameters as the paper writes it: 11K, 60M.
func countText(n int64) string {
	switch {
	case n >= 1e6:
		return fmt.Sprintf("%.4gM", math.Round(float64(n)/1e5)/10)
	case n >= 1e3:
		return fmt.Sprintf("%dK", (n+500)/1000)
	}
	return fmt.Sprint(n)
}
