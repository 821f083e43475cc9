package report

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"fmt"
	"math"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"gonum.org/v1/gonum/stat"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
)

// heading names a column's task and metric, and its data if the task has several columns.
func (g *grid) heading(col column) string {
	spec := g.specOf(col)
	isOtherTask := func(c *cell) bool { return c.spec().Task != spec.Task }
	task, err := dataset.Lookup(spec.Task)

	text := spec.Task + " " + col.metric
	switch {
	case spec.Task == dataset.Custom || slices.ContainsFunc(g.cellsOf(col), isOtherTask):
		text = col.metric
	case err == nil && task.Embedded() && spec.Task != dataset.Pairs && col.lead == "":
		text = task.Heading()
	}

	numbers := g.taskNumbers()
	isVersion := func(other column) bool { return numbers[other] == numbers[col] && other.digest != col.digest }
	if slices.ContainsFunc(g.columns, isVersion) {
		text += fmt.Sprintf(", %s %.8s", g.sourceOf(col), col.digest)
	}
	isTwin := func(other column) bool { return other.digest == col.digest && other.chosenOn != col.chosenOn }
	if slices.ContainsFunc(g.columns, isTwin) {
		text += fmt.Sprintf(", chosen on %d of %.8s", col.chosenOn.examples, col.chosenOn.digest)
	}
	if col.isSample {
		text += fmt.Sprintf(", sample of %d", col.examples)
	}
	return text
}

// sourceOf names the file of a column's rows if the user chose one, and otherwise their split.
func (g *grid) sourceOf(col column) string {
	r := g.cellsOf(col)[0].runs[0]
	if col.isTest() {
		return "rows"
	}
	if chosen := r.Settings; chosen != nil && chosen.ValData != "" {
		return filepath.Base(chosen.ValData)
	}
	return r.Spec.EvalSplit
}

// splitName names the rows of the grid's columns.
func (g *grid) splitName() string {
	isValidated := func(c *cell) bool { return c.spec().EvalSplit != "train" }
	switch {
	case g.test == nil:
		return "test"
	case !slices.ContainsFunc(g.cells, isValidated):
		return "training"
	}
	return "validation"
}

// settingsTables lists every setting. differing has those in which two rows differ, with one line per
// row, and shared has the others.
func (g *grid) settingsTables() (differing, shared *Table) {
	differing = &Table{Head: []string{"Method"}}
	shared = &Table{Head: []string{"Setting", "Value"}, Texts: 2, Groups: []group{{}}}
	tasks := g.taskNumbers()
	representatives := map[column]*cell{}
	ofTask := map[int]*cell{}
	for _, c := range g.cells {
		representatives[c.column] = c
		ofTask[tasks[c.column]] = c
	}

	for _, name := range settingNames(g.cells) {
		differs := func(c *cell) bool { return c.settings[name] != ofTask[tasks[c.column]].settings[name] }
		if slices.ContainsFunc(g.cells, differs) {
			differing.Head = append(differing.Head, name)
		} else if value := g.valueOf(name, representatives); value != absent {
			shared.Groups[0].Rows = append(shared.Groups[0].Rows, []string{name, value})
		}
	}

	// The name of a row has its method.
	differing.Head = slices.DeleteFunc(differing.Head, func(name string) bool { return name == "method" })
	differing.Texts = len(differing.Head)
	for _, model := range g.models {
		section := group{Name: model.name}
		for _, r := range model.rows {
			line := []string{r.label()}
			for _, name := range differing.Head[1:] {
				line = append(line, g.valueOf(name, r.cells))
			}
			section.Rows = append(section.Rows, line)
		}
		differing.Groups = append(differing.Groups, section)
	}
	return differing, shared
}

const absent = "–"

// valueOf returns a setting's value in the cells, or its value for each column if those differ.
func (g *grid) valueOf(name string, cells map[column]*cell) string {
	var values, labeled []string
	for _, col := range g.columns {
		if c := cells[col]; c != nil {
			value := cmp.Or(c.settings[name], absent)
			values = append(values, value)
			labeled = append(labeled, g.heading(col)+": "+value)
		}
	}
	if len(slices.Compact(values)) == 1 {
		return values[0]
	}
	return strings.Join(labeled, "; ")
}

// examples describes the examples behind each column.
func (g *grid) examples() string {
	var list []string
	for _, col := range g.columns {
		split := g.specOf(col).EvalSplit
		text := fmt.Sprintf("%d examples of split %s", col.examples, split)
		if col.isTest() {
			text = format.Count(col.examples, "example")
		} else if split == job.CrossValidation {
			text = "cross-validation"
		}
		list = append(list, g.heading(col)+": "+text)
	}
	return strings.Join(list, "; ")
}

func runsTable(found collection) *Table {
	t := &Table{Head: []string{"run", "metric", "score", "test score", "best step", "steps", "time"}, Texts: 2}
	var rows [][]string
	for _, r := range found.runs {
		best := fmt.Sprint(r.AdapterStep)
		if r.isUntrained() {
			best += " " + untrainedMark
		}
		test := cmp.Or(r.Test, &sweep.Scores{})
		rows = append(rows, []string{
			r.Key, metricName(r.Metrics, r.lead), percent(score(r.Metrics, r.lead)),
			percent(score(test.Metrics, r.lead)), best, fmt.Sprint(r.Step), fmt.Sprintf("%.1f s", r.Seconds),
		})
	}
	for _, m := range found.missing {
		rows = append(rows, []string{m.name(), m.status(), absent, absent, absent, absent, absent})
	}
	t.Groups = []group{{Rows: rows}}
	return t
}

// records returns a header, and every cell with its baselines and all of its settings.
func (g *grid) records() [][]string {
	names := slices.DeleteFunc(settingNames(g.cells), func(name string) bool { return name == "task" })
	records := [][]string{append([]string{
		"model", "row", "task", "metric", "seeds", "mean", "standard_deviation", "min", "max",
		"trivial_baseline", "untuned", "untuned_examples", "initial_adapter", "fitted_head", "untrained_seeds",
		"test_seeds", "test_mean", "test_standard_deviation",
		"rows", "interval_low", "interval_high", "winner",
		"test_rows", "test_interval_low", "test_interval_high", "test_winner", "planned_seeds",
	}, names...)}

	winners := g.mainWinners()
	for _, model := range g.models {
		b := model.baselines
		for _, col := range g.columns {
			for _, r := range model.rows {
				c := r.cells[col]
				s := c.scores()
				if len(s) == 0 {
					continue
				}
				for _, testCol := range g.testColumns(r, col) {
					test := r.cells[testCol].scores()
					record := []string{
						model.name, r.label(), c.spec().Task, col.metric, strconv.Itoa(len(s)),
						exact(stat.Mean(s, nil)), exact(stat.StdDev(s, nil)),
						exact(slices.Min(s)), exact(slices.Max(s)),
						exact(b.trivial.score(col)), exact(b.untuned.score(col)),
						strconv.Itoa(b.untuned.scores[col].examples),
						exact(b.initial[r.settings["init_digest"]].score(col)),
						exact(stat.Mean(c.fitted().scores(), nil)), strconv.Itoa(c.untrained()),
						strconv.Itoa(len(test)), exact(stat.Mean(test, nil)), exact(stat.StdDev(test, nil)),
					}
					record = slices.Concat(record, g.certainty(r, col, winners), g.test.certainty(r, testCol, winners))
					record = append(record, strconv.Itoa(r.seeds()))
					for _, name := range names {
						record = append(record, c.settings[name])
					}
					records = append(records, record)
				}
			}
		}
	}
	return records
}

// mainWinners returns the cells that have a star in the main table.
func (g *grid) mainWinners() map[*cell]bool {
	columns := g.mainColumns()
	winners := map[*cell]bool{}
	for c, v := range g.judgeTable(columns) {
		if measures := columns[c.column].measures; v.winner != nil && len(measures) == 1 {
			winners[v.winner.cells[measures[0].col]] = true
		}
	}
	return winners
}

// certainty returns the number of rows, the interval and the verdict of a row's score, if it has one.
func (g *grid) certainty(r *row, col column, winners map[*cell]bool) []string {
	if r.cells[col] == nil {
		return make([]string, 4)
	}
	low, high := r.interval(col.leading())
	wins := winners[r.cells[col]]
	return []string{strconv.Itoa(g.scoredCount(col)), exact(low), exact(high), strconv.FormatBool(wins)}
}

// testColumns returns each set of test rows of a row's cell, or one column in which it has no scores.
func (g *grid) testColumns(r *row, validated column) (list []column) {
	for _, col := range g.test.columns {
		if r.cells[col] != nil && col.chosenOn == validated.scoredRows && col.metric == validated.metric {
			list = append(list, col)
		}
	}
	if list == nil {
		return []column{{}}
	}
	return list
}

// spreadsheet encodes records as CSV, and counts the cells that it has kept from running as formulas.
func spreadsheet(records [][]string) (data []byte, escaped int, err error) {
	for _, record := range records {
		for i, text := range record {
			if cell, changed := format.SpreadsheetCell(text); changed {
				record[i] = cell
				escaped++
			}
		}
	}

	var b bytes.Buffer
	err = csv.NewWriter(&b).WriteAll(records)
	return b.Bytes(), escaped, err
}

// percent is a score or a deviation as the tables show it; a dash for NaN.
func percent(v float64) string {
	if math.IsNaN(v) {
		return absent
	}
	return strconv.FormatFloat(v, 'f', 2, 64)
}

// exact formats v without rounding, or returns "" for NaN.
func exact(v float64) string {
	if math.IsNaN(v) {
		return ""
	}
	return strconv.FormatFloat(v, 'g', -1, 64)
}
