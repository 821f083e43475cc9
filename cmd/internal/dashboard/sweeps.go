package dashboard

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/coordinator/sweep/report"
	"github.com/dptune/dpt/internal/fsutil"
)

// sweeps reads the reports of the sweep in a directory, or of those in its subdirectories. It caches them
// for all browsers, because a sweep may have thousands of runs.
type sweeps struct {
	root string // root is set by Dashboard.WatchDir.

	mu       sync.Mutex
	reporter report.Reporter
	cache    []*sweepView // Several versions are kept, because browsers refresh at different times.
}

// sweepView is the template data of a sweep.
type sweepView struct {
	*report.Comparison       // Comparison is nil if Err is not.
	Err                error // Err tells why the runs cannot be read.
	Runs               []sweepRun
	Figures            []string

	list *rundir.Status
	dir  string // dir is relative to the root.
	// results identifies all that Comparison depends on, because its intervals take long to compute.
	results string
}

type sweepRun struct {
	*coordpb.Job
	Number int // Number is the 1-based position in the sweep.
}

// Title returns the run's tooltip.
func (r sweepRun) Title() string {
	text := r.Name + ": " + r.Status
	switch {
	case r.Best != nil:
		text += ", " + jobview.Score(r.Best)
	case r.Reason != "":
		text += ": " + r.Reason
	}
	return text
}

// get returns the sweep whose runs are listed, or else the one that has the named run, or nil.
func (s *sweeps) get(list *rundir.Status, run string) *sweepView {
	if list == nil {
		return nil
	}
	dir, prefix := ".", ""
	if list.RunNumbers == nil {
		var inSweep bool
		dir, _, inSweep = strings.Cut(run, "/"+sweep.RunsDir+"/")
		if !inSweep || !list.Several {
			return nil
		}
		prefix = dir + "/"
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.cache {
		if v.list == list && v.dir == dir {
			return v
		}
	}

	v := &sweepView{Figures: s.figures(dir), list: list, dir: dir}
	results := slices.Clone(v.Figures) // They are drawn again when dpt eval adds scores.
	for _, j := range list.Jobs {
		if strings.HasPrefix(j.Name, prefix) {
			v.Runs = append(v.Runs, sweepRun{Job: j, Number: len(v.Runs) + 1})
			results = append(results, j.Id, j.Status, j.StateDigest, string(j.Untuned), s.writtenAt(j))
		}
	}
	v.results = strings.Join(results, "\n")

	hasSameResults := func(old *sweepView) bool { return old.dir == dir && old.results == v.results && old.Err == nil }
	if i := slices.IndexFunc(s.cache, hasSameResults); i >= 0 {
		v.Comparison = s.cache[i].Comparison
	} else {
		v.Comparison, v.Err = s.reporter.Compare(filepath.Join(s.root, dir))
	}

	const olderVersions = 7
	s.cache = append(s.cache[max(0, len(s.cache)-olderVersions):], v)
	return v
}

// writtenAt returns the time of a run's job.json, which may follow the status that its coordinator reports.
func (s *sweeps) writtenAt(j *coordpb.Job) string {
	info, err := os.Stat(filepath.Join(rundir.Reader{Dir: s.root}.JobDir(j.Name), "job.json"))
	if err != nil {
		return ""
	}
	return info.ModTime().String()
}

// figureName matches the files that may be served as figures.
var figureName = regexp.MustCompile(`^[A-Za-z0-9_-]+\.svg$`)

// figures returns cache-busting URLs for the figures in dir.
func (s *sweeps) figures(dir string) (list []string) {
	entries, err := os.ReadDir(filepath.Join(s.root, dir))
	if err != nil {
		return nil
	}
	for _, e := range entries {
		if info, err := e.Info(); err == nil && info.Mode().IsRegular() && figureName.MatchString(e.Name()) {
			version := info.ModTime().UnixNano()
			list = append(list, fmt.Sprintf("figures/%s?sweep=%s&v=%x", e.Name(), url.QueryEscape(dir), version))
		}
	}
	return list
}

func (s *sweeps) serveFigure(w http.ResponseWriter, r *http.Request) {
	name := r.PathValue("name")
	dir := filepath.Join(s.root, r.FormValue("sweep"))
	_, notSweep := os.Stat(filepath.Join(dir, sweep.PlanFile))
	isBelowRoot := s.root != "" && filepath.IsLocal(cmp.Or(r.FormValue("sweep"), "."))
	if !isBelowRoot || notSweep != nil || !figureName.MatchString(name) {
		http.NotFound(w, r)
		return
	}

	text, err := fsutil.ReadFile(filepath.Join(dir, name))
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
