package report

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// Reporter compares the same runs repeatedly, as a sweep does after each of them. It resamples each run
// only once. The zero value is ready to use, and is not safe for concurrent use.
type Reporter struct{ resampled map[scoresKey]resampled }

// Write is [Reporter.Write] for a single report.
func Write(w io.Writer, out string, dirs ...string) error {
	return new(Reporter).Write(w, out, dirs...)
}

// Write compares the finished runs in and below dirs. It replaces the report in the directory out,
// and prints its main tables and the path of report.html to w.
func (rep *Reporter) Write(w io.Writer, out string, dirs ...string) error {
	found, err := rep.collect(dirs...)
	if err != nil {
		return err
	}
	if len(found.runs) == 0 {
		text := strings.Join(dirs, ", ") + ": no finished run with an evaluation yet, want at least one"
		return errors.New(strings.Join(append([]string{text}, found.problems()...), "; "))
	}

	g := newGrid(found)
	d := newDocument(found, g)
	table, escaped, err := spreadsheet(g.records())
	if err != nil {
		return err
	}
	write := func(staging string) error { return d.write(staging, g, found.runs, table) }
	if err := written(out).Replace(write); err != nil {
		return err
	}

	text := d.Intro + "\n\n"
	for i, s := range d.Sections {
		if s.printed && i > 0 {
			text += s.Title + ":\n"
		}
		if s.printed {
			text += s.Table.text() + "\n"
		}
		for _, note := range s.Notes {
			text += note + "\n\n"
		}
	}
	if escaped > 0 {
		text += fmt.Sprintf("In tables.csv, an apostrophe keeps %s from running as formulas; results.jsonl has the "+
			"exact values.\n\n", format.Count(escaped, "cell"))
	}
	_, err = fmt.Fprintln(w, text+filepath.Join(out, "report.html"))
	return err
}

// Comparison is the part of a report that the dashboard shows while a sweep runs.
type Comparison struct {
	Intro string
	Note  string // Note explains the scores.
	// Notes says which differences are real, and names the runs that have failed or stayed untrained.
	Notes []string
	// Scores is the table that Write prints. It is nil until a run has finished.
	Scores *Table

	found collection
}

// Compare reads the runs in and below dir.
func (rep *Reporter) Compare(dir string) (*Comparison, error) {
	found, err := rep.collect(dir)
	if err != nil {
		return nil, err
	}

	d := newDocument(found, newGrid(found))
	c := &Comparison{Intro: d.Intro, Notes: d.Sections[0].Notes, found: found}
	if len(found.runs) > 0 {
		c.Scores = d.Sections[0].Table
		c.Note = d.Sections[0].Text
	}
	return c, nil
}

// Untuned returns the evaluation of the untuned model that the table shows above the run whose
// directory has the given name, or nil.
func (c *Comparison) Untuned(run string) *outputs.EvalLine {
	f := c.found.files[run]
	if f == nil {
		return nil
	}
	return c.found.untunedOf(f)
}

func written(dir string) owned.Dir { return owned.In(dir, "report") }

// CheckFiles returns an [*owned.ForeignError] if a file in dir is in the way of every report.
func CheckFiles(dir string) error {
	return written(dir).Check(
		"report.html", "report.md", "tables.csv", "table.tex", "results.jsonl",
		"figure-scores.svg", "figure-scores.pdf", "figure-scores.png")
}

func newDocument(found collection, g *grid) *document {
	d := &document{
		Title: "Results",
		Intro: fmt.Sprintf("%d of %d runs are finished and evaluated.", len(found.runs), found.total),
	}
	if slices.ContainsFunc(found.runs, (*finishedRun).isToy) {
		d.Intro += " Runs on the embedded model or data are toys, so their scores mean nothing."
	}
	if g.hasVersions() {
		d.Intro += " Runs of one task were scored on different rows or in different metrics, so they have separate " +
			"columns and no average."
	}
	if names := g.variedByTask(); len(names) > 0 {
		d.Intro += " The tasks of a row differ in " + strings.Join(names, ", ") + "; report.html has the values."
	}

	columns := g.mainColumns()
	table, notes := g.scoresTable(columns)
	if len(found.runs) > 0 {
		notes = slices.Concat(notes, g.withheldNotes(columns), g.scoreNotes())
	}
	scores := section{
		Title: "Scores", Table: table, Notes: append(notes, found.notes()...), printed: true,
		Text: "The metric that chose each run's state, or else the task's first, in percent. The scored examples " +
			"are " + g.examples() + ".",
	}
	if len(g.test.columns) > 0 {
		scores.Text += " Test scores are those of the same states, on rows that chose nothing: " +
			g.test.examples() + "."
	}
	d.Sections = append([]section{scores}, g.otherMetrics()...)

	differing, shared := g.settingsTables()
	if len(differing.Head) > 1 {
		d.Sections = append(d.Sections, section{
			Title: "Settings that differ", Table: differing,
			printed: len(g.columns) == 1, // The values of several tasks are too wide for a terminal.
		})
	}
	d.Sections = append(d.Sections,
		section{Title: "All runs", Table: runsTable(found), Long: true},
		section{Title: "Shared settings", Table: shared, Folded: true})
	return d
}

// notes names the runs whose adapter is untrained, and those without a result.
func (c collection) notes() (notes []string) {
	var names []string
	for _, r := range c.runs {
		if r.isUntrained() {
			names = append(names, r.Key)
		}
	}

	if len(names) > 0 {
		notes = append(notes, fmt.Sprintf("%s In %s, training did not improve on the initial state or the fitted "+
			"head, so the score is that of an untrained prompt or adapter: %s. Try more steps or other learning rates.",
			untrainedMark, format.Count(len(names), "run"), someOf(names)))
	}
	return append(notes, c.missingNotes()...)
}

// someOf lists the first names of runs.
func someOf(names []string) string {
	const most = 12
	if len(names) > most {
		return strings.Join(names[:most], ", ") + ", and others that report.html lists"
	}
	return strings.Join(names, ", ")
}

// write draws the figures, and writes all files of the report to dir.
func (d *document) write(dir string, g *grid, runs []*finishedRun, table []byte) (err error) {
	files := map[string][]byte{"tables.csv": table, "table.tex": d.Sections[0].Table.latex()}
	for _, f := range g.figures() {
		p, err := f.draw()
		if err != nil {
			return err
		}
		files[f.name+".svg"] = p.svg
		files[f.name+".pdf"] = p.pdf
		files[f.name+".png"] = p.png
		d.Sections[0].Figures = append(d.Sections[0].Figures, drawn{f, p})
	}

	var lines bytes.Buffer
	for _, r := range runs {
		if err := json.NewEncoder(&lines).Encode(r.withoutRows()); err != nil {
			return err
		}
	}
	files["results.jsonl"] = lines.Bytes()
	files["report.md"] = d.markdown()

	files["report.html"], err = d.html()
	if err != nil {
		return err
	}

	for name, data := range files {
		if err := fsutil.WriteFileAtomic(filepath.Join(dir, name), data); err != nil {
			return err
		}
	}
	return nil
}
