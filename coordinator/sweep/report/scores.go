package report

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"gonum.org/v1/gonum/stat"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
)

const (
	// untrainedMark follows a score to which an untrained adapter has contributed.
	untrainedMark = "†"
	// choseMark follows the heading of rows that have also chosen the state that they score.
	choseMark = "‡"
)

// scoreColumn is a column of a table of scores. It shows the mean of its measures.
type scoreColumn struct {
	title    string
	remark   string // remark follows the title in the table's head.
	measures []measure
}

// mainColumns returns the leading metric of each task and split, and each split's average.
func (g *grid) mainColumns() (list []scoreColumn) {
	for _, split := range g.splits() {
		average := scoreColumn{title: g.prefix(split) + "Avg."}
		for _, col := range split.columns {
			list = append(list, scoreColumn{
				title: g.prefix(split) + split.heading(col), remark: split.remark(col),
				measures: []measure{col.leading()},
			})
			average.measures = append(average.measures, col.leading())
			if split.choseStates(col) {
				average.remark = " " + choseMark
			}
		}
		if split.hasAverage() {
			list = append(list, average)
		}
	}
	return list
}

// prefix names one of the grid's splits, if it has several.
func (g *grid) prefix(split *grid) string {
	if len(g.splits()) == 1 {
		return ""
	}
	return split.splitName() + " "
}

// remark says how many rows a column has scored, and whether they have also chosen a state.
func (g *grid) remark(col column) (text string) {
	if !col.isSample { // The heading of a sample has its size.
		text = " (" + format.Count(g.scoredCount(col), "row") + ")"
	}
	if g.choseStates(col) {
		text += " " + choseMark
	}
	return text
}

// scoredCount returns the number of a column's rows. Only an evaluation knows that of cross-validation.
func (g *grid) scoredCount(col column) int {
	if r := g.cellsOf(col)[0].runs[0]; !col.isTest() && r.Spec.EvalSplit == job.CrossValidation {
		return int(r.Evaluations[0].Examples)
	}
	return col.examples
}

func (g *grid) choseStates(col column) bool {
	return !col.isTest() && slices.ContainsFunc(g.cellsOf(col), func(c *cell) bool { return c.spec().ChoosesState() })
}

// scoresTable combines the paper's Tables 1 and 3, below the baselines of each model. It also returns
// a sentence on the winner of each model and column.
func (g *grid) scoresTable(columns []scoreColumn) (t *Table, sentences []string) {
	t = &Table{Head: []string{"Method", "Parameters", "Seeds"}, Texts: 1, HasScores: true}
	for _, c := range columns {
		t.Head = append(t.Head, c.title+c.remark)
	}

	verdicts := g.judgeTable(columns)
	for _, model := range g.models {
		for i, c := range columns {
			v := verdicts[contest{model, i}]
			if v.text != "" && len(g.models) > 1 {
				sentences = append(sentences, model.name+", "+c.title+": "+v.text)
			} else if v.text != "" {
				sentences = append(sentences, c.title+": "+v.text)
			}
		}

		section := group{Name: model.name}
		for _, b := range model.baselines.list() {
			line := []string{b.name, "", ""}
			for _, c := range columns {
				line = append(line, b.text(c.measures))
			}
			section.Rows = append(section.Rows, line)
		}
		for _, r := range model.allRows() {
			line := []string{r.label(), countText(r.spec().Parameters), r.seedsText()}
			if r.headAlone {
				line[1] = ""
			}
			for i, c := range columns {
				text := r.text(c.measures)
				if r == verdicts[contest{model, i}].winner {
					text += " " + winnerMark
				}
				line = append(line, text)
			}
			section.Rows = append(section.Rows, line)
		}
		t.Groups = append(t.Groups, section)
	}
	return t, sentences
}

// withheldNotes says why the scores of some columns have no interval.
func (g *grid) withheldNotes(columns []scoreColumn) (notes []string) {
	for _, c := range columns {
		var reason string
		for _, model := range g.models {
			for _, r := range model.rows {
				e, _ := r.estimate(c.measures...)
				reason = cmp.Or(reason, e.Withheld)
			}
		}
		if reason != "" {
			notes = append(notes, c.title+": no interval, because "+reason+".")
		}
	}
	return notes
}

func (b baseline) text(measures []measure) string {
	mean := meanOver(measures, b.scoreIn)
	col := measures[0].col
	if examples := b.scores[col].examples; len(measures) == 1 && 0 < examples && examples < col.examples {
		return percent(mean) + fmt.Sprintf(" (sample of %d)", examples)
	}
	return percent(mean)
}

// text returns the row's mean over the measures, with all that qualifies it.
func (r *row) text(measures []measure) string {
	text := percent(meanOver(measures, r.meanIn))
	if text == absent {
		return text
	}

	c := r.cells[measures[0].col]
	scores := c.scoresIn(measures[0].name)
	if len(measures) == 1 && len(scores) > 1 {
		text += " ± " + percent(stat.StdDev(scores, nil))
	}
	if low, high := r.interval(measures...); !math.IsNaN(low) {
		text += " " + intervalText(low, high)
	}
	text += r.shortfall(measures...)
	if len(measures) == 1 && 0 < c.sample && c.sample < c.column.examples {
		text += fmt.Sprintf(" (sample of %d)", c.sample)
	}
	if r.isUntrainedIn(measures) {
		text += " " + untrainedMark
	}
	return text
}

// otherMetrics returns a section for each task and split that has more metrics than the main table shows.
func (g *grid) otherMetrics() (sections []section) {
	for _, split := range g.splits() {
		for _, col := range split.columns {
			var columns []scoreColumn
			for _, m := range split.otherMeasures(col) {
				columns = append(columns, scoreColumn{title: m.name, measures: []measure{m}})
			}
			if columns == nil {
				continue
			}

			table, _ := g.scoresTable(columns)
			table.deleteColumns(1, 3) // The main table has the parameters and the seeds.
			sections = append(sections, section{
				Title: "Other metrics beside " + g.prefix(split) + split.heading(col) + split.remark(col),
				Table: table, Notes: g.withheldNotes(columns), printed: true,
			})
		}
	}
	return sections
}

// scoreNotes explains the table of scores, and says what distorts or limits it.
func (g *grid) scoreNotes() []string {
	legend := "A score is the mean ± the standard deviation over seeds, and a [95% interval] over rows and seeds. " +
		winnerMark + " marks a winner of paired comparisons; without it, the data cannot tell."
	if slices.ContainsFunc(g.columns, g.choseStates) {
		legend += " " + choseMark + " These rows also chose the runs' states, so their scores are optimistic and " +
			"name no winner. To score other rows, run dpt eval DIR --split test."
	}

	notes := []string{legend}
	for _, split := range g.splits() {
		lacksTally := false
		for _, col := range split.columns {
			unseen := 0
			for _, c := range split.cellsOf(col) {
				for _, r := range c.runs {
					unseen = max(unseen, r.unseen)
					canAdd := col.isTest() || r.Spec.EvalSplit != job.CrossValidation
					lacksTally = lacksTally || r.estimates == nil && canAdd
				}
			}
			if test := split.cellsOf(col)[0].runs[0].Test; col.isTest() && test.Files != nil {
				notes = append(notes, fmt.Sprintf("%s: the rows are from %s.",
					g.prefix(split)+split.heading(col), dataset.DescribeFiles(test.Files)))
			}
			if unseen > 0 {
				notes = append(notes, fmt.Sprintf("%s: %d of the %d rows have a label that training lacks, so they "+
					"count as errors.", g.prefix(split)+split.heading(col), unseen, col.examples))
			}
		}

		command := "dpt eval DIR"
		if split == g.test {
			command += " --split test, or with their --data,"
		}
		if lacksTally {
			notes = append(notes, fmt.Sprintf("Some runs have not kept their %s results for each row. To add their "+
				"intervals, run %s on the directory that holds them.", split.splitName(), command))
		}
	}
	return notes
}
