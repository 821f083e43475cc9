package report

import (
	"fmt"
	"maps"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/coordinator/sweep"
)

// missingRun is a run without a result. The seeds that fail are often the weakest, so a mean over the others
// is too high.
type missingRun struct{ sweep.Found }

func (m missingRun) name() string { return filepath.Base(m.Dir) }

func (m missingRun) status() string {
	switch {
	case m.Err != nil:
		return "unreadable"
	case m.Run == nil:
		return "not started"
	case m.Run.Failure != "":
		return "failed"
	}
	return "unfinished"
}

// problem returns a sentence on a run that has failed or cannot be read, and otherwise "".
func (m missingRun) problem() string {
	switch {
	case m.Err != nil:
		return fmt.Sprintf("%s is left out: %s", m.name(), m.Err)
	case m.Run != nil && m.Run.Failure != "":
		return fmt.Sprintf("%s failed: %s", m.name(), m.Run.Failure)
	}
	return ""
}

// mayBeIn reports whether a model's column would have the run's score. That is unknown until it starts.
func (m missingRun) mayBeIn(model *backbone, col column) bool {
	if m.Run == nil {
		return true
	}
	rows := scoredRowsOf(m.Run)
	return m.Run.Spec.ModelDigest == model.digest && (rows == col.scoredRows || rows == col.chosenOn)
}

// isSeedOf reports whether the run differs from those of a cell in nothing but its seed.
func (m missingRun) isSeedOf(c *cell, names fileNames) bool {
	if m.Run == nil {
		return m.Group != "" && slices.ContainsFunc(c.runs, func(r *finishedRun) bool { return r.group == m.Group })
	}
	own := settingsOf(&finishedRun{Run: m.Run}, names)
	own["numerics"] = c.settings["numerics"] // Only the first step determines it.
	return scoredRowsOf(m.Run) == c.column.scoredRows && maps.Equal(own, c.settings)
}

// addMissing counts a run in the cell that lacks it, unless a copy of the run has finished.
func (g *grid) addMissing(m missingRun, names fileNames) {
	if i := slices.IndexFunc(g.cells, func(c *cell) bool { return m.isSeedOf(c, names) }); i >= 0 {
		isCopy := func(r *finishedRun) bool { return m.Run != nil && r.Spec.Seed == m.Run.Spec.Seed }
		if slices.ContainsFunc(g.cells[i].runs, isCopy) {
			return
		}
		g.cells[i].missing++
	}
	g.missing = append(g.missing, m)
}

// seeds returns the number of runs that each of the row's means should have.
func (r *row) seeds() (most int) {
	for _, c := range r.cells {
		most = max(most, len(c.runs)+c.missing)
	}
	return most
}

// seedsText returns that number for a table, and how many of them the least complete task has.
func (r *row) seedsText() string {
	fewest := r.seeds()
	for col, c := range r.cells {
		if !col.isTest() {
			fewest = min(fewest, len(c.runs))
		}
	}
	if fewest < r.seeds() {
		return fmt.Sprintf("%d of %d", fewest, r.seeds())
	}
	return fmt.Sprint(fewest)
}

// shortfall returns a remark such as " (2 of 3 seeds)" if the row's mean over the measures lacks a run.
func (r *row) shortfall(measures ...measure) string {
	have, want := 0, r.seeds()*len(measures)
	for _, m := range measures {
		have += len(r.cells[m.col].runsWith(m.name))
	}
	switch {
	case have == want:
		return ""
	case len(measures) == 1:
		return fmt.Sprintf(" (%d of %d seeds)", have, want)
	}
	return fmt.Sprintf(" (%d of %d runs)", have, want)
}

// lacksRuns reports whether the comparison of a model's rows would change with a run that has no score yet.
func (g *grid) lacksRuns(model *backbone, m measure) bool {
	isShort := func(r *row) bool {
		isCompared := r.cells[m.col] != nil || r.cells[m.col.validation()] != nil
		return isCompared && r.shortfall(m) != ""
	}
	isMissing := func(run missingRun) bool { return run.mayBeIn(model, m.col) }
	return slices.ContainsFunc(model.rows, isShort) || slices.ContainsFunc(g.missing, isMissing)
}

// problems names each run that has failed or cannot be read, with the reason.
func (c collection) problems() (list []string) {
	for _, m := range c.missing {
		if text := m.problem(); text != "" {
			list = append(list, text)
		}
	}
	return list
}

// missingNotes names all runs that lack a score.
func (c collection) missingNotes() []string {
	var unfinished, untested []string
	for _, m := range c.missing {
		if m.problem() == "" {
			unfinished = append(unfinished, m.name())
		}
	}
	for _, r := range c.runs {
		if r.Test == nil {
			untested = append(untested, r.Key)
		}
	}

	notes := c.problems()
	if unfinished != nil {
		notes = append(notes, "Not finished: "+someOf(unfinished)+".")
	}
	if untested != nil && len(untested) < len(c.runs) {
		notes = append(notes, "Without test scores: "+someOf(untested)+". Run dpt eval on the directory again.")
	}
	return notes
}
