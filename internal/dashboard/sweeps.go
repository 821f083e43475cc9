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

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/coordinator/sweep/report"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/jobview"
)

// sweeps are the coordinator's sweeps as tables that fill in. They are made once for all browsers,
// since a sweep may have thousands of runs.
type sweeps struct {
	dir string // of the sweep that Dashboard.WatchSweep names; "" for none

	mu   sync.Mutex
	made []renderedSweeps // the last of them: browsers do not all look at the newest list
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
	Cells []sweepCell // by task
}

// sweepCell holds the runs that differ in their seed only.
type sweepCell struct {
	Runs []sweepRun
}

type sweepRun struct {
	*coordpb.Job
	Number int // in the sweep, from 1
	Seed   string
}

// Mean is the mean of the task's first metric over the runs that have finished, as the report has
// it.
func (c sweepCell) Mean() float64 {
	sum, n := 0., 0
	for _, r := range c.Runs {
		if r.scored() {
			sum += headline(r.Best)
			n++
		}
	}
	return sum / float64(max(n, 1))
}

// headline is the first metric of an evaluation.
func headline(e *coordpb.JobEvaluation) float64 {
	var metrics dataset.Metrics
	if err := json.Unmarshal(e.Metrics, &metrics); err != nil || len(metrics) == 0 {
		return e.Score
	}
	return metrics[0].Value
}

// Done reports whether a run has finished.
func (c sweepCell) Done() bool {
	return slices.ContainsFunc(c.Runs, sweepRun.scored)
}

func (r sweepRun) scored() bool { return r.Status == string(fsm.Finished) && r.Best != nil }

// Title says all of a run.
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
	for _, m := range s.made {
		if m.list == list {
			return m.html
		}
	}
	var tables []*sweepTable
	var figures []string
	if s.dir == "" {
		tables = tablesOf(list.Jobs)
	} else if o, err := s.overview(list.Jobs); err != nil {
		return template.HTML(template.HTMLEscapeString(err.Error()))
	} else {
		tables, figures = tablesOf(o.Runs), s.figures()
	}
	var text bytes.Buffer
	if err := page.ExecuteTemplate(&text, "sweeps", struct {
		Tables  []*sweepTable
		Figures []string
	}{tables, figures}); err != nil {
		return template.HTML(template.HTMLEscapeString(err.Error()))
	}
	m := renderedSweeps{list, template.HTML(text.String())}
	s.made = append(s.made[max(0, len(s.made)-3):], m)
	return m.html
}

// overview is how far the sweep in dir has come.
func (s *sweeps) overview(jobs []*coordpb.Job) (*sweep.Overview, error) {
	grid, err := sweep.ReadGrid(s.dir)
	if err != nil {
		return nil, err
	}
	results, err := sweep.Read(s.dir)
	if err != nil {
		return nil, err
	}
	return sweep.NewOverview(grid, results, jobs, filepath.Base(s.dir)+"."), nil
}

// figureName is what a figure of dpt report may be called.
var figureName = regexp.MustCompile(`^[A-Za-z0-9_-]+\.svg$`)

// figures are the addresses of the figures in dir, which change with the files.
func (s *sweeps) figures() (list []string) {
	entries, err := os.ReadDir(s.dir)
	if err != nil {
		return nil // there are none yet
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && figureName.MatchString(e.Name()) {
			list = append(list, fmt.Sprintf("/figures/%s?%x", e.Name(), info.ModTime().UnixNano()))
		}
	}
	return list
}

// serveFigure serves one of them.
func (s *sweeps) serveFigure(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	if s.dir == "" || !figureName.MatchString(name) {
		http.NotFound(w, r)
		return
	}
	text, err := os.ReadFile(filepath.Join(s.dir, name))
	if errors.Is(err, fs.ErrNotExist) {
		http.NotFound(w, r)
		return
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Security-Policy", "default-src 'none'; style-src 'unsafe-inline'; frame-ancestors 'none'")
	w.Header().Set("Content-Type", "image/svg+xml")
	_, _ = io.WriteString(w, report.ForPage(text)) // the browser may be gone
}

// tablesOf finds the runs of sweeps among jobs by their names, the latest sweep first. Of several
// attempts at a run it shows the last.
func tablesOf(jobs []*coordpb.Job) (tables []*sweepTable) {
	type run struct {
		sweep.JobName
		sweepRun
	}
	var runs []*run
	byKey := map[string]*run{}
	numbers := map[string]int{} // of the last run, by sweep
	var sweeps []string
	for _, j := range jobs {
		name, is := sweep.ParseJobName(j.Name)
		if !is {
			continue
		}
		if before := byKey[name.Key]; before != nil {
			before.Job = j
			continue
		}
		of := sweepOf(name.Table)
		if numbers[of]++; numbers[of] == 1 {
			sweeps = append(sweeps, of)
		}
		r := &run{name, sweepRun{Job: j, Number: numbers[of], Seed: name.Seed}}
		byKey[name.Key] = r
		runs = append(runs, r)
	}

	for _, r := range runs {
		t := find(&tables, func(t *sweepTable) bool { return t.Name == r.Table })
		t.Name = r.Table
		row := find(&t.Rows, func(row *sweepRow) bool { return row.Name == r.Method })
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
		if r.Status == string(fsm.Finished) {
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

// sweepOf is the name of the sweep that a table belongs to: it has one for each model.
func sweepOf(table string) string {
	of, _, _ := strings.Cut(table, ".")
	return of
}

// find returns the last element of a list for which is holds, or adds one.
func find[T any](list *[]*T, is func(*T) bool) *T {
	for _, v := range slices.Backward(*list) {
		if is(v) {
			return v
		}
	}
	*list = append(*list, new(T))
	return (*list)[len(*list)-1]
}
