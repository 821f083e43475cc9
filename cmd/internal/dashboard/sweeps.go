package dashboard

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"sync"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/coordinator/sweep/report"
	"github.com/dptune/dpt/internal/fsutil"
)

// sweeps reads the report of a sweep, and caches it for all browsers, because a sweep may have
// thousands of runs.
type sweeps struct {
	dir string // dir is set by Dashboard.WatchSweep.

	mu    sync.Mutex
	cache []*sweepView // Several versions are kept, because browsers refresh at different times.
}

// sweepView is the template data of a sweep.
type sweepView struct {
	*report.Comparison       // Comparison is nil if Err is not.
	Err                error // Err tells why the runs cannot be read.
	Runs               []sweepRun
	Figures            []string

	list *rundir.Status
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

// get returns the sweep whose runs are listed, or nil if the dashboard shows no sweep.
func (s *sweeps) get(list *rundir.Status) *sweepView {
	if s == nil || s.dir == "" || list == nil {
		return nil
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for _, v := range s.cache {
		if v.list == list {
			return v
		}
	}

	v := &sweepView{Figures: s.figures(), list: list}
	v.Comparison, v.Err = report.Compare(s.dir)
	for i, j := range list.Jobs {
		v.Runs = append(v.Runs, sweepRun{Job: j, Number: i + 1})
	}

	const olderVersions = 3
	s.cache = append(s.cache[max(0, len(s.cache)-olderVersions):], v)
	return v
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
			list = append(list, fmt.Sprintf("figures/%s?%x", e.Name(), info.ModTime().UnixNano()))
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
