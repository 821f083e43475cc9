package report

import (
	"bytes"
	"cmp"
	"encoding/csv"
	"fmt"
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
)

// heading names a column's task and metric, and its data if another column has the same task.
func (g *grid) heading(col column) string {
	text := col.task + " " + col.metric
	if task, err := dataset.Lookup(col.task); err == nil && task.Embedded() && col.task != dataset.Pairs {
		text = task.Heading()
	} else if col.task == dataset.Custom {
		text = col.metric
	}

	if slices.ContainsFunc(g.columns, func(other column) bool { return other.task == col.task && other != col }) {
		text += fmt.Sprintf(", %s %.8s", col.split, col.digest)
	}
	if col.isSample {
		text += fmt.Sprintf(", sample of %d", col.examples)
	}
	return text
}

// scoresTable combines the paper's Tables 1 and 3, below the baselines of each model.
func (g *grid) scoresTable() *table {
	t := &table{Head: []string{"Method", "Parameters", "Seeds"}, Texts: 1, Scores: 3}
	for _, col := range g.columns {
		t.Head = append(t.Head, g.heading(col))
	}
	t.Head = g.withAverage(t.Head, "Avg.")

	for _, model := range g.models {
		section := group{Name: model.name}
		for i := range baselineNames {
			section.Rows = append(section.Rows, g.baselineLine(model, i))
		}
		for _, r := range model.rows {
			section.Rows = append(section.Rows, g.scoreLine(r))
		}
		t.Groups = append(t.Groups, section)
	}
	return t
}

func (g *grid) withAverage(line []string, average string) []string {
	if len(g.columns) == 1 {
		return line
	}
	return append(line, average)
}

func (g *grid) baselineLine(model *backbone, kind int) []string {
	line := []string{baselineNames[kind], "", ""}
	for _, col := range g.columns {
		b := model.baselines(col)[kind]
		if !strings.Contains(line[0], b.name) {
			line[0] += ", " + b.name
		}
		text := percent(b.score)
		if 0 < b.examples && b.examples < col.examples {
			text += fmt.Sprintf(" (sample of %d)", b.examples)
		}
		line = append(line, text)
	}
	return g.withAverage(line, percent(g.average(func(col column) float64 { return model.baselines(col)[kind].score })))
}

func (g *grid) scoreLine(r *row) []string {
	seeds := 0
	for _, c := range r.cells {
		seeds = max(seeds, len(c.runs))
	}

	line := []string{r.label(), countText(r.spec().Parameters), strconv.Itoa(seeds)}
	for _, col := range g.columns {
		scores := r.cells[col].scores()
		text := percent(scores.mean())
		if len(scores) > 1 {
			text += " ± " + percent(scores.deviation())
		}
		if 0 < len(scores) && len(scores) < seeds {
			text += " (" + format.Count(len(scores), "seed") + ")"
		}
		line = append(line, text)
	}
	return g.withAverage(line, percent(g.average(r.mean)))
}

// settingsTables lists every setting. differing has those in which two rows differ, with one line per
// row, and shared has the others.
func (g *grid) settingsTables() (differing, shared *table) {
	differing = &table{Head: []string{"Method"}}
	shared = &table{Head: []string{"Setting", "Value"}, Texts: 2, Groups: []group{{}}}
	representatives := map[column]*cell{}
	for _, c := range g.cells {
		representatives[c.column] = c
	}

	for _, name := range settingNames(g.cells) {
		differs := func(c *cell) bool { return c.settings[name] != representatives[c.column].settings[name] }
		if slices.ContainsFunc(g.cells, differs) {
			differing.Head = append(differing.Head, name)
		} else if value := g.valueOf(name, representatives); value != absent {
			shared.Groups[0].Rows = append(shared.Groups[0].Rows, []string{name, value})
		}
	}

	// The table of scores has these two.
	differing.Head = slices.DeleteFunc(differing.Head, func(name string) bool {
		return name == "method" || name == "trainable_parameters"
	})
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

// splits describes the examples behind each column.
func (g *grid) splits() string {
	var list []string
	for _, col := range g.columns {
		text := fmt.Sprintf("%d examples of split %s", col.examples, col.split)
		if col.split == job.CrossValidation {
			text = "cross-validation"
		}
		list = append(list, g.heading(col)+": "+text)
	}
	return strings.Join(list, "; ")
}

func runsTable(runs []*run) *table {
	t := &table{Head: []string{"run", "score", "best step", "steps", "time"}, Texts: 1, Groups: []group{{}}}
	for _, r := range runs {
		t.Groups[0].Rows = append(t.Groups[0].Rows, []string{
			r.Key, percent(score(r.Metrics)), fmt.Sprint(r.AdapterStep), fmt.Sprint(r.Step),
			fmt.Sprintf("%.1f s", r.Seconds),
		})
	}
	return t
}

// csv encodes every cell with its baselines and all of its settings.
func (g *grid) csv() ([]byte, error) {
	names := settingNames(g.cells)
	records := [][]string{append([]string{
		"model", "row", "task", "metric", "seeds", "mean", "standard_deviation", "min", "max",
		"trivial_baseline", "untuned", "untuned_examples",
	}, names...)}

	for _, model := range g.models {
		for _, col := range g.columns {
			baselines := model.baselines(col)
			for _, r := range model.rows {
				s := r.cells[col].scores()
				if len(s) == 0 {
					continue
				}
				record := []string{
					model.name, r.label(), col.task, col.metric, strconv.Itoa(len(s)),
					exact(s.mean()), exact(s.deviation()), exact(slices.Min(s)), exact(slices.Max(s)),
					exact(baselines[0].score), exact(baselines[1].score), strconv.Itoa(baselines[1].examples),
				}
				for _, name := range names {
					record = append(record, r.cells[col].settings[name])
				}
				records = append(records, record)
			}
		}
	}

	var b bytes.Buffer
	err := csv.NewWriter(&b).WriteAll(records)
	return b.Bytes(), err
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
