package dashboard

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"html/template"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/dptune/dpt/cmd/internal/status/jobview"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/cmd/internal/sweep/report"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
)

// sweeps renders sweep tables and caches them for all browsers, because a sweep may have thousands
// of runs.
type sweeps struct {
	dir string // dir is set by Dashboard.WatchSweep.

	mu    sync.Mutex
	cache []renderedSweeps // Several versions are kept, because browsers refresh at different times.
}

type renderedSweeps struct {
	list *coordpb.JobList
	html template.HTML
}

// sweepTable is a sweep's runs on one model: a row for each method and its sizes, a column for each
// task.
type sweepTable struct {
	Name        string
	Tasks       []string
	Rows        []*sweepRow
	Done, Total int
}

type sweepRow struct {
	Name  string
	Cells []sweepCell // Cells is indexed like Tasks.
}

// sweepCell holds the runs that differ in their seed only.
type sweepCell struct {
	Runs []sweepRun
}

type sweepRun struct {
	*coordpb.Job
	Number int // Number is the 1-based position in the sweep.
	Seed   string
}

// Mean returns the task's primary metric averaged over the finished runs, as in the report.
func (c sweepCell) Mean() float64 {
	sum := 0.
	n := 0
	for _, r := range c.Runs {
		if r.scored() {
			sum += primaryMetric(r.Best)
			n++
		}
	}
	return sum / float64(max(n, 1))
}

func primaryMetric(e *coordpb.JobEvaluation) float64 {
	var metrics dataset.Metrics
	if err := json.Unmarshal(e.Metrics, &metrics); err != nil || len(metrics) == 0 {
		return e.Score
	}
	return metrics[0].Value
}

// Done reports whether any run in the cell has a score.
func (c sweepCell) Done() bool {
	return slices.ContainsFunc(c.Runs, sweepRun.scored)
}

func (r sweepRun) scored() bool { return r.Status == coordpb.StatusFinished && r.Best != nil }

// Title returns the run's tooltip.
func (r sweepRun) Title() string {
	text := fmt.Sprintf("run %d, seed %s: %s", r.Number, r.Seed, r.Status)
	switch {
	case r.Best != nil:
		text += ", " + jobview.Score(r.Best)
	case r.Reason != "":
		text += ": " + r.Reason
	}
	return text
}

// get renders the sweeps among the jobs.
func (s *sweeps) get(list *coordpb.JobList) template.HTML {
	s.mu.Lock()
	defer s.mu.Unlock()

	if list == nil {
		return ""
	}

	for _, m := range s.cache {
		if m.list == list {
			return m.html
		}
	}

	var tables []*sweepTable
	var figures []string
	if s.dir == "" {
		tables = tablesOf(list.Jobs)
	} else {
		runs, err := s.runs(list.Jobs)
		if err != nil {
			return template.HTML(template.HTMLEscapeString(err.Error()))
		}
		tables = tablesOf(runs)
		figures = s.figures()
	}

	var text bytes.Buffer
	data := struct {
		Tables  []*sweepTable
		Figures []string
	}{tables, figures}
	if err := page.ExecuteTemplate(&text, "sweeps", data); err != nil {
		return template.HTML(template.HTMLEscapeString(err.Error()))
	}

	const olderVersions = 3
	rendered := renderedSweeps{list, template.HTML(text.String())}
	kept := s.cache[max(0, len(s.cache)-olderVersions):]
	s.cache = append(kept, rendered)
	return rendered.html
}

// runs returns the runs of the sweep in dir.
func (s *sweeps) runs(jobs []*coordpb.Job) ([]*coordpb.Job, error) {
	plan, err := sweep.ReadPlan(s.dir)
	if err != nil {
		return nil, err
	}
	return plan.Jobs(s.dir, jobs)
}

// figureName matches the files that may be served as figures.
var figureName = regexp.MustCompile(`^[A-Za-z0-9_-]+\.svg$`)

// figures returns cache-busting URLs for the figures in dir.
func (s *sweeps) figures() (list []string) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && figureName.MatchString(e.Name()) {
			list = append(list, fmt.Sprintf("/figures/%s?%x", e.Name(), info.ModTime().UnixNano()))
		}
	}
	return list
}

func (s *sweeps) serveFigure(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	if s.dir == "" || !figureName.MatchString(name) {
		http.NotFound(w, r)
		return
	}

	text, err := fsutil.ReadFile(filepath.Join(s.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		http.NotFound(w, r)
		return
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'")
	w.Header().Set("Content-Type", "image/svg+xml")
	_, _ = io.WriteString(w, report.ForPage(text))
}

// tablesOf groups jobs into sweep tables by name, newest sweep first. A retried run shows its last
// attempt.
func tablesOf(jobs []*coordpb.Job) (tables []*sweepTable) {
	type run struct {
		sweep.JobName
		sweepRun
	}

	var runs []*run
	byKey := map[string]*run{}
	numbers := map[string]int{} // numbers counts the runs per sweep.
	var sweeps []string
	for _, j := range jobs {
		name, ok := sweep.ParseJobName(j.Name)
		if !ok {
			continue
		}
		if before := byKey[name.Key]; before != nil {
			before.Job = j
			continue
		}

		sweepName := sweepOf(name.Table)
		numbers[sweepName]++
		if numbers[sweepName] == 1 {
			sweeps = append(sweeps, sweepName)
		}

		r := &run{name, sweepRun{Job: j, Number: numbers[sweepName], Seed: name.Seed}}
		byKey[name.Key] = r
		runs = append(runs, r)
	}

	// Runs that differ in a setting that their names do not show get numbered rows.
	hashes := map[[3]string][]string{}
	for _, r := range runs {
		cell := [3]string{r.Table, r.Task, r.Method}
		if !slices.Contains(hashes[cell], r.Hash) {
			hashes[cell] = append(hashes[cell], r.Hash)
		}
		if i := slices.Index(hashes[cell], r.Hash); i > 0 {
			r.Method += fmt.Sprintf(" (variant %d)", i+1)
		}

		t := findOrAppend(&tables, func(t *sweepTable) bool { return t.Name == r.Table })
		t.Name = r.Table
		row := findOrAppend(&t.Rows, func(row *sweepRow) bool { return row.Name == r.Method })
		row.Name = r.Method

		column := slices.Index(t.Tasks, r.Task)
		if column < 0 {
			column = len(t.Tasks)
			t.Tasks = append(t.Tasks, r.Task)
		}

		for len(row.Cells) <= column {
			row.Cells = append(row.Cells, sweepCell{})
		}

		row.Cells[column].Runs = append(row.Cells[column].Runs, r.sweepRun)
		t.Total++
		if r.Status == coordpb.StatusFinished {
			t.Done++
		}
	}

	for _, t := range tables {
		for _, row := range t.Rows {
			row.Cells = append(row.Cells, make([]sweepCell, len(t.Tasks)-len(row.Cells))...)
		}
	}

	slices.SortStableFunc(tables, func(a, b *sweepTable) int {
		return slices.Index(sweeps, sweepOf(b.Name)) - slices.Index(sweeps, sweepOf(a.Name))
	})
	return tables
}

// sweepOf returns the sweep that a per-model table belongs to.
func sweepOf(table string) string {
	name, _, _ := strings.Cut(table, ".")
	return name
}

// findOrAppend returns the last matching element, appending a zero value if there is none.
func findOrAppend[T any](list *[]*T, matches func(*T) bool) *T {
	for _, v := range slices.Backward(*list) {
		if matches(v) {
			return v
		}
	}
	*list = append(*list, new(T))
	return (*list)[len(*list)-1]
}
