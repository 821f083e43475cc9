package commands

import (
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
)

// begunRuns returns the runs with a step in a sweep's directory or its shards.
func begunRuns(out string) (runs []*run.Run) {
	for _, pattern := range []string{sweep.RunsDir + "/*", "*/" + sweep.RunsDir + "/*"} {
		names, _ := fs.Glob(os.DirFS(out), pattern) // The planner reports errors.
		for _, name := range names {
			dir := filepath.Join(out, name)
			if r, _ := run.Open(dir); r != nil && r.CheckFormat() == nil && r.HasSteps(dir) {
				runs = append(runs, r)
			}
		}
	}
	return runs
}

// continuedBy returns the settings of a run that has the point's files, or nil. That run has answered the
// questions that a new job would be asked, such as whether a column divides the rows.
func continuedBy(point sweep.Point, runs []*run.Run) *job.Settings {
	for _, r := range runs {
		if r.HasPaths(run.Choices(point)) {
			s := *r.Settings
			s.InitialAdapter = nil // The point's new runs need the adapter itself.
			return &s
		}
	}
	return nil
}
