package report

import (
	"fmt"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

// Write renders the sweep in dir as report.html, as report.md with SVG and PNG figures, and as
// tables.csv, replacing earlier versions. It merges any shards and returns the path of report.html.
func Write(dir string) (string, error) {
	g, results, err := sweep.Load(dir)
	if err != nil {
		return "", err
	}
	if len(results) == 0 {
		return "", fmt.Errorf("%s: no finished run yet, want at least one", filepath.Join(dir, sweep.File))
	}

	d := document{
		Title: "Sweep " + g.Preset, Intro: fmt.Sprintf("%d of %d runs are finished.", len(results), g.Total()),
	}
	improved := func(r sweep.Result) bool { return r.BestStep > 0 }
	unimproved := slices.DeleteFunc(slices.Clone(results), improved)
	if len(unimproved) > 0 {
		d.Intro += fmt.Sprintf(" In %s, training did not improve on the initial state, whose score is shown; try more "+
			"steps or other learning rates.", format.Count(len(unimproved), "run"))
	}

	err = written(dir).Replace(func(staging string) error { return d.write(staging, g.Preset, results) })
	return filepath.Join(dir, "report.html"), err
}

func written(dir string) owned.Dir { return owned.In(dir, "report") }

// figureNames lists the figures of all presets. Which of them a report has depends on the results.
var figureNames = []string{
	"figure-custom", "figure1-average", "figure4-fewshot", "figure5-bottleneck", "figure6-length", "figure7-short",
	"figure8-overparam", "figure9-rank",
}

// CheckFiles returns an [*owned.ForeignError] if a file in dir could be in the way of [Write].
func CheckFiles(dir string) error {
	names := []string{"report.html", "report.md", "tables.csv"}
	for _, name := range figureNames {
		names = append(names, name+".svg", name+".png")
	}
	return written(dir).Check(names...)
}

// write adds the results to the document, and writes all of its files to dir.
func (d *document) write(dir, preset string, results []sweep.Result) error {
	if err := d.addScores(dir, preset, newGrid(results)); err != nil {
		return err
	}

	d.Sections = append(d.Sections, section{Title: "All runs", Table: runsTable(results), Long: true})
	if t := settingsTable(results); len(t.Groups[0].Rows) > 0 {
		d.Sections = append(d.Sections, section{Title: "Settings", Table: t})
	}

	if err := fsutil.WriteFileAtomic(filepath.Join(dir, "report.md"), d.markdown()); err != nil {
		return err
	}
	text, err := d.html()
	if err != nil {
		return err
	}
	return fsutil.WriteFileAtomic(filepath.Join(dir, "report.html"), text)
}

// addScores adds the tables of scores and the figures, and writes them into dir as files too.
func (d *document) addScores(dir, preset string, all *grid) error {
	d.Sections = append(d.Sections, section{
		Title: "Scores",
		Text: fmt.Sprintf("Each task's first metric on the evaluation split, in percent. As in the paper's Table 1, "+
			"cells show the mean best evaluation over %s.", format.Count(all.seeds(), "seed")),
		Table: all.means(),
	})

	if all.seeds() > 1 {
		d.Sections = append(d.Sections, section{
			Title: "Standard deviation", Text: "Over seeds, as the paper's Table 3.", Table: all.deviations(),
		})
	}

	text, err := all.csv()
	if err != nil {
		return err
	}
	if err := fsutil.WriteFileAtomic(filepath.Join(dir, "tables.csv"), text); err != nil {
		return err
	}

	figures := section{Title: "Figures"}
	for _, f := range all.figures(preset) {
		p, err := f.draw()
		if err != nil {
			return err
		}
		for suffix, data := range map[string][]byte{".svg": p.svg, ".png": p.png} {
			if err := fsutil.WriteFileAtomic(filepath.Join(dir, f.name+suffix), data); err != nil {
				return err
			}
		}
		figures.Figures = append(figures.Figures, drawn{f, p})
	}

	if len(figures.Figures) > 0 {
		d.Sections = append(d.Sections, figures)
	}
	return nil
}
