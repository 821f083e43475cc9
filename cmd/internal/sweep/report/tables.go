package report

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"math"
	"slices"
	"strconv"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/dataset"
)

// taskHeading returns a task's column heading, or its name if it is not built in.
func taskHeading(task string) string {
	if t, err := dataset.Lookup(task); err == nil {
		return t.Heading()
	}
	return task
}

// taskTitle returns a task's title, or its name if it is not built in.
func taskTitle(task string) string {
	if t, err := dataset.Lookup(task); err == nil {
		return t.Title()
	}
	return task
}

// means is Table 1: the mean over seeds of each task's first metric, and the mean over tasks. A
// cell with fewer seeds than the fullest one shows how many it has.
func (g *grid) means() *table {
	most := g.seeds()
	outer := func(k row) []string { return []string{countText(g.parameters[k]), percent(g.average(k))} }
	t := g.table([]string{"# Trainable", "Avg."}, outer, func(s samples) string {
		text := percent(s.mean())
		if len(s) > 0 && len(s) < most {
			text += fmt.Sprintf(" (%d of %d seeds)", len(s), most)
		}
		return text
	})
	t.Scores = 2
	return t
}

// deviations is Table 3: the standard deviation over seeds.
func (g *grid) deviations() *table {
	return g.table(nil, nil, func(s samples) string { return percent(s.deviation()) })
}

// seeds is the number of runs in the fullest cell.
func (g *grid) seeds() int {
	most := 0
	for _, cells := range g.cells {
		for _, s := range cells {
			most = max(most, len(s))
		}
	}
	return most
}

// table renders one column per task, grouped by model. If ends is set, it holds the headings of an
// extra first and last column, whose cells outer returns.
func (g *grid) table(ends []string, outer func(row) []string, cell func(samples) string) *table {
	t := &table{Head: []string{"Model"}, Texts: 1}
	if ends != nil {
		t.Head = append(t.Head, ends[0])
	}

	for _, task := range g.tasks {
		t.Head = append(t.Head, taskHeading(task))
	}

	if ends != nil {
		t.Head = append(t.Head, ends[1])
	}

	model := "\x00" // This matches no model.
	for _, k := range g.rows {
		if k.model != model {
			model = k.model
			t.Groups = append(t.Groups, group{Name: modelName(model)})
		}

		cells := []string{g.label(k)}
		var last []string
		if outer != nil {
			o := outer(k)
			cells = append(cells, o[0])
			last = o[1:]
		}

		for _, task := range g.tasks {
			cells = append(cells, cell(g.cells[k][task]))
		}
		rows := &t.Groups[len(t.Groups)-1].Rows
		*rows = append(*rows, append(cells, last...))
	}

	return t
}

// runsTable lists every run, in the order in which they ended.
func runsTable(results []sweep.Result) *table {
	t := &table{Head: []string{"run", "score", "best step", "steps", "time"}, Texts: 1, Groups: []group{{}}}
	for _, r := range results {
		t.Groups[0].Rows = append(t.Groups[0].Rows, []string{
			r.Key, percent(r.Headline()), fmt.Sprint(r.BestStep), fmt.Sprint(r.Steps), fmt.Sprintf("%.1f s", r.Seconds),
		})
	}
	return t
}

// percent is a score or a deviation as the tables show it; a dash for NaN.
func percent(v float64) string {
	if math.IsNaN(v) {
		return "–"
	}
	return strconv.FormatFloat(v, 'f', 2, 64)
}

// sizeText formats a size, or returns "" if the sweep did not set it.
func sizeText(size int) string {
	if size == 0 {
		return ""
	}
	return strconv.Itoa(size)
}

// csv encodes every cell and every row's average as CSV.
func (g *grid) csv() ([]byte, error) {
	var b bytes.Buffer
	w := csv.NewWriter(&b)
	records := [][]string{{
		"model", "method", "prompt_length", "bottleneck", "shots", "lr", "trainable_parameters",
		"task", "metric", "seeds", "mean", "standard_deviation", "min", "max",
	}}

	for _, k := range g.rows {
		named := []string{
			k.model,
			k.method,
			sizeText(k.length),
			sizeText(k.bottleneck),
			strconv.Itoa(k.shots),
			rateText(k),
			strconv.FormatInt(g.parameters[k], 10),
		}

		for _, t := range g.tasks {
			s := g.cells[k][t]
			if len(s) == 0 {
				continue
			}

			records = append(records, slices.Concat(named, []string{
				t,
				g.metric(t),
				strconv.Itoa(len(s)),
				exact(s.mean()),
				exact(s.deviation()),
				exact(slices.Min(s)),
				exact(slices.Max(s)),
			}))
		}

		if len(g.tasks) > 1 {
			average := []string{"average", "", "", exact(g.average(k)), "", "", ""}
			records = append(records, slices.Concat(named, average))
		}
	}

	if err := w.WriteAll(records); err != nil {
		return nil, fmt.Errorf("tables as CSV: %w", err)
	}
	return b.Bytes(), nil
}

// rateText is the row's own learning rate; empty if it is that of all runs.
func rateText(k row) string {
	if k.lr == 0 {
		return ""
	}
	return exact(k.lr)
}

// metric is the name of the task's first metric.
func (g *grid) metric(task string) string {
	for _, r := range g.results {
		if r.Task == task && len(r.Metrics) > 0 {
			return r.Metrics[0].Name
		}
	}
	return ""
}

// exact formats v without rounding, or returns "" for NaN.
func exact(v float64) string {
	if math.IsNaN(v) {
		return ""
	}
	return strconv.FormatFloat(v, 'g', -1, 64)
}
