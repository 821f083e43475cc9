// Package report compares any run directories in tables like the paper's Tables 1 and 3, and in
// figures like its Figures 1 and 3 to 11. A report depends only on the files of its runs.
package report

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"gonum.org/v1/gonum/stat"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// column identifies the rows and the metric of a score. Only scores of one column are comparable.
type column struct {
	scoredRows
	metric string // metric describes lead.
	lead   string // See finishedRun.lead.
	// chosenOn is zero, unless these are test rows. It then holds the rows that chose the runs' states.
	chosenOn scoredRows
}

func (c column) isTest() bool { return c.chosenOn != scoredRows{} }

// validation returns the column of the rows that validated the runs, which may be c.
func (c column) validation() column {
	return column{scoredRows: cmp.Or(c.chosenOn, c.scoredRows), metric: c.metric, lead: c.lead}
}

// scoredRows identifies the rows on which a run was scored, however it worded them.
type scoredRows struct {
	digest   string
	examples int
	isSample bool
}

func scoredRowsOf(f *run.Run) scoredRows {
	spec := f.Spec
	return scoredRows{
		digest:   cmp.Or(f.EvalRowsDigest, spec.TrainDigest), // Cross-validation scores the training rows.
		examples: spec.EvalExamples,
		isSample: spec.MaxEvalSamples > 0,
	}
}

// cell holds the runs that differ in nothing but their seed.
type cell struct {
	column   column
	settings settings
	runs     []*finishedRun
	missing  int // missing counts the further seeds that have no result.
	// headAlone is set if the scores are those of the runs' fitted heads, on sample examples unless that is 0.
	headAlone bool
	sample    int
}

// untrained counts the runs of c, which may be nil, whose score is that of an untrained adapter.
func (c *cell) untrained() (n int) {
	if c == nil || c.headAlone {
		return 0
	}
	for _, r := range c.runs {
		if r.isUntrained() {
			n++
		}
	}
	return n
}

func (c *cell) spec() job.Spec { return c.runs[0].Spec }

// runsWith returns the runs of c, which may be nil, that have a metric.
func (c *cell) runsWith(metric string) []*finishedRun {
	lacksMetric := func(r *finishedRun) bool { return selected(r.Metrics, metric) == nil }
	return slices.DeleteFunc(slices.Clone(cmp.Or(c, &cell{}).runs), lacksMetric)
}

// scoresIn returns the scores of c, which may be nil, in a metric.
func (c *cell) scoresIn(metric string) (s []float64) {
	for _, r := range c.runsWith(metric) {
		s = append(s, score(r.Metrics, metric))
	}
	return s
}

// scores returns the scores of c, which may be nil, in its column's leading metric.
func (c *cell) scores() []float64 { return c.scoresIn(cmp.Or(c, &cell{}).column.lead) }

// method returns the title of the cell's method, as in "Per-layer DPT + fitted head".
func (c *cell) method() string {
	title := c.spec().Method
	if m, err := adapter.LookupMethod(title); err == nil {
		title = m.Title
	}
	if (adapter.Options{PromptLayers: c.spec().PromptLayers}).PerLayer() {
		title = "Per-layer " + title
	}
	title = cmp.Or(title, "Unknown")

	switch {
	case c.headAlone:
		return "Fitted head alone, " + title + " untrained"
	case c.runs[0].fitsHeadFirst():
		return title + " + fitted head"
	case c.spec().Head != nil && c.spec().Method != adapter.MethodHead:
		return title + " + linear head"
	}
	return title
}

// row holds one configuration's cell for each column.
type row struct {
	*cell // This is the first cell.
	cells map[column]*cell
	// varied names the settings that tell the rows of its method apart.
	varied []string
}

func (r *row) label() string { return r.method() + r.settings.describe(r.varied) }

// varies reports whether the row's cells differ in a setting.
func (r *row) varies(name string) bool {
	for _, c := range r.cells {
		if c.settings[name] != r.settings[name] {
			return true
		}
	}
	return false
}

// backbone holds the rows of one model.
type backbone struct {
	name, digest string
	rows         []*row
	heads        []*row // heads holds the baselines of the rows that fit a head.
	baselines    baselines
}

// allRows returns the heads and the rows, in the order of a table.
func (b *backbone) allRows() []*row { return slices.Concat(b.heads, b.rows) }

// grid arranges runs by model, configuration and task.
type grid struct {
	cells   []*cell
	columns []column
	models  []*backbone
	missing []missingRun
	// test has the same models and rows, with the columns of test scores. Those never order or select rows.
	test *grid
}

func newGrid(found collection) *grid {
	g := &grid{}
	names := fileNames{}
	for _, r := range found.runs {
		g.add(r, settingsOf(r, names))
	}
	for _, m := range found.missing {
		g.addMissing(m, names)
	}
	slices.SortStableFunc(g.columns, func(a, b column) int {
		return placeIn(dataset.PaperOrder(), g.specOf(a).Task) - placeIn(dataset.PaperOrder(), g.specOf(b).Task)
	})
	slices.SortStableFunc(g.cells, func(a, b *cell) int { return a.spec().Dim - b.spec().Dim })

	varied := map[string][]string{}
	for _, c := range g.cells {
		if _, known := varied[c.method()]; !known {
			varied[c.method()] = g.distinguish(c.method())
		}
		model := g.modelOf(c.spec())
		model.baselines.add(c)
		model.add(&row{cell: c, cells: map[column]*cell{c.column: c}, varied: varied[c.method()]})
	}
	for _, model := range g.models {
		slices.SortStableFunc(model.rows, compareRows)
		for _, r := range model.rows {
			model.addHead(r)
		}
	}

	g.test = &grid{models: g.models}
	for _, col := range g.columns {
		for _, model := range g.models {
			for _, r := range model.rows {
				g.test.addTests(model, r, r.cells[col])
			}
		}
	}
	return g
}

// addTests adds the test scores of one of a row's cells, which may be nil.
func (g *grid) addTests(model *backbone, r *row, validated *cell) {
	for _, run := range cmp.Or(validated, &cell{}).runs {
		test := run.Test
		if test == nil {
			continue
		}

		col := column{
			scoredRows: scoredRows{digest: test.RowsDigest, examples: test.Examples, isSample: test.Sampled},
			metric:     validated.column.metric, lead: validated.column.lead, chosenOn: validated.column.scoredRows,
		}
		if !slices.Contains(g.columns, col) {
			g.columns = append(g.columns, col)
		}
		if r.cells[col] == nil {
			r.cells[col] = &cell{column: col, settings: validated.settings}
			g.cells = append(g.cells, r.cells[col])
		}
		r.cells[col].runs = append(r.cells[col].runs, run.scoredBy(*test))
		model.baselines.addTrivial(col, test.Trivial)
	}
}

// splits returns the grid and, if any run has test scores, the grid of those.
func (g *grid) splits() []*grid {
	if len(g.test.columns) == 0 {
		return []*grid{g}
	}
	return []*grid{g, g.test}
}

// add puts a run in its cell.
func (g *grid) add(r *finishedRun, s settings) {
	spec := r.Spec
	col := column{scoredRows: scoredRowsOf(r.Run), metric: metricName(r.Metrics, r.lead), lead: r.lead}
	if !slices.Contains(g.columns, col) {
		g.columns = append(g.columns, col)
	}

	i := slices.IndexFunc(g.cells, func(c *cell) bool { return c.column == col && maps.Equal(c.settings, s) })
	if i < 0 {
		g.cells = append(g.cells, &cell{column: col, settings: s, runs: []*finishedRun{r}})
		return
	}

	// A copy of a run is no further seed. If the same seed gave another result, then something else
	// differs, such as the version of the program.
	c := g.cells[i]
	twin := slices.IndexFunc(c.runs, func(other *finishedRun) bool { return other.Spec.Seed == spec.Seed })
	if twin < 0 {
		c.runs = append(c.runs, r)
	} else if c.runs[twin].StateDigest != r.StateDigest {
		s["run"] = r.dir
		g.add(r, s)
	}
}

// cellsOf returns the cells of a column, of which there is at least one.
func (g *grid) cellsOf(col column) []*cell {
	return slices.DeleteFunc(slices.Clone(g.cells), func(c *cell) bool { return c.column != col })
}

// specOf returns the spec of one of a column's runs.
func (g *grid) specOf(col column) job.Spec { return g.cellsOf(col)[0].spec() }

// tasksOf returns the sorted names of the tasks that were scored in a column.
func (g *grid) tasksOf(col column) (names []string) {
	for _, c := range g.cellsOf(col) {
		names = append(names, strings.Split(c.spec().Task, ",")...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// taskNumbers gives two columns the same number if they are versions of one task, which they are if
// they share their rows or a task's name.
func (g *grid) taskNumbers() map[column]int {
	numbers := map[column]int{}
	for i, col := range g.columns {
		numbers[col] = i
		names := g.tasksOf(col)
		isShared := func(name string) bool { return slices.Contains(names, name) }
		for _, other := range g.columns[:i] {
			if other.digest == col.digest || slices.ContainsFunc(g.tasksOf(other), isShared) {
				numbers[col] = numbers[other]
			}
		}
	}
	return numbers
}

// hasVersions reports whether a task has several columns.
func (g *grid) hasVersions() bool {
	numbers := slices.Sorted(maps.Values(g.taskNumbers()))
	return len(slices.Compact(numbers)) < len(g.columns)
}

// hasAverage reports whether the columns are several distinct tasks. A mean over the versions of one
// task would be a score that no run has achieved.
func (g *grid) hasAverage() bool { return len(g.columns) > 1 && !g.hasVersions() }

// distinguish returns the first settings that suffice to tell a method's cells apart, within each
// model and task. The defaults of two tasks may differ, although the user has chosen the same.
func (g *grid) distinguish(method string) (varied []string) {
	cells := slices.DeleteFunc(slices.Clone(g.cells), func(c *cell) bool { return c.method() != method })
	tasks := g.taskNumbers()
	countDistinct := func(names []string) int {
		seen := map[string]bool{}
		for _, c := range cells {
			seen[fmt.Sprint(c.spec().ModelDigest, tasks[c.column], c.settings.describe(names))] = true
		}
		return len(seen)
	}

	for _, name := range settingNames(cells) {
		if more := append(slices.Clip(varied), name); countDistinct(more) > countDistinct(varied) {
			varied = more
		}
	}
	return varied
}

// variedByTask returns the main settings in which the tasks of one row differ. A run does not record
// whether such a value was its task's default or the user's choice, so the reader must judge that.
func (g *grid) variedByTask() (names []string) {
	var rows []*row
	for _, model := range g.models {
		rows = append(rows, model.rows...)
	}

	for _, name := range causes {
		identifiesTask := name == "task" || name == "data"
		if !identifiesTask && slices.ContainsFunc(rows, func(r *row) bool { return r.varies(name) }) {
			names = append(names, name)
		}
	}
	return names
}

func (g *grid) modelOf(spec job.Spec) *backbone {
	name := sweep.ModelName(spec.Model)
	if spec.Model == "" {
		name = "embedded toy T5"
	}
	for _, model := range g.models {
		if model.digest == spec.ModelDigest {
			return model
		}
		if model.name == name {
			name += fmt.Sprintf(" (%.8s)", spec.ModelDigest)
		}
	}
	model := &backbone{name: name, digest: spec.ModelDigest, baselines: newBaselines()}
	g.models = append(g.models, model)
	return model
}

// add merges a row into the one with its label, or appends it.
func (b *backbone) add(r *row) {
	for _, other := range b.rows {
		if other.label() == r.label() && other.cells[r.column] == nil {
			maps.Copy(other.cells, r.cells)
			return
		}
	}
	b.rows = append(b.rows, r)
}

// methodIndex returns the position of a row's method in the paper's tables.
func methodIndex(r *row) int {
	return slices.IndexFunc(adapter.Methods(), func(m adapter.Method) bool { return m.Name == r.spec().Method })
}

func compareRows(a, b *row) int {
	order := cmp.Or(methodIndex(a)-methodIndex(b), cmp.Compare(a.method(), b.method()))
	for _, name := range a.varied {
		order = cmp.Or(order,
			cmp.Compare(a.settings.number(name), b.settings.number(name)),
			cmp.Compare(a.settings[name], b.settings[name]))
	}
	return order
}

// meanIn returns NaN if no run has the measure.
func (r *row) meanIn(m measure) float64 { return stat.Mean(r.cells[m.col].scoresIn(m.name), nil) }

// placeIn returns the index of name in order. Unknown names sort last.
func placeIn(order []string, name string) int {
	if i := slices.Index(order, name); i >= 0 {
		return i
	}
	return len(order)
}

// countText is a number of parameters as the paper writes it: 11K, 60M.
func countText(n int) string {
	switch {
	case n >= 1e6:
		return fmt.Sprintf("%.4gM", math.Round(float64(n)/1e5)/10)
	case n >= 1e3:
		return fmt.Sprintf("%dK", (n+500)/1000)
	}
	return fmt.Sprint(n)
}
