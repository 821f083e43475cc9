// Package rundir reads the status of the jobs in an output directory, which may hold one run,
// several runs or a sweep. It queries the coordinator if one is writing there, and reads the files
// otherwise.
package rundir

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/dptune/dpt/cmd/internal/status/jobview"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/format"
)

// ErrNoRuns reports that a directory contains neither a run nor a sweep.
var ErrNoRuns = errors.New("no run or sweep found")

// Reader reads an output directory.
type Reader struct {
	Dir string
	// Connect returns a client for a coordinator that is writing to dir. If it is nil or the
	// coordinator does not respond, the files are read instead.
	Connect func(dir string, addrs []string) (*client.Client, error)
}

// Status is a snapshot of a set of jobs.
type Status struct {
	Jobs       []*coordpb.Job
	RunNumbers []int            // RunNumbers holds each job's 1-based number in a sweep, or is nil.
	Cluster    *coordpb.Cluster // Cluster is nil unless a coordinator is running.
	Summary    string           // Summary is an optional line of text about all the jobs.
	// Stale is set if a coordinator is running but the jobs come from its files. It says how old
	// they are.
	Stale string

	live bool // live is set if a coordinator has listed the jobs.
}

// FromList converts a coordinator's job list to a Status.
func FromList(list *coordpb.JobList) *Status {
	return &Status{Jobs: list.Jobs, Cluster: list.Cluster, Summary: jobview.Cluster(list.Cluster), live: true}
}

// Latest returns the last job that has started, or else the last queued job, or else nil.
func (s *Status) Latest() *coordpb.Job {
	var latest *coordpb.Job
	for _, j := range s.Jobs {
		if latest == nil || j.Status != coordpb.StatusQueued || latest.Status == coordpb.StatusQueued {
			latest = j
		}
	}
	return latest
}

// Read returns the jobs with the given names, IDs or sweep run numbers, or all jobs if there are no
// names. An unknown name is a *[client.NotFoundError].
func (r Reader) Read(ctx context.Context, names ...string) (*Status, error) {
	s, err := r.readSweep(ctx)
	if err == nil && s == nil {
		s, err = r.readRuns(ctx, r.Dir, filepath.Clean(r.Dir))
	}
	if err != nil {
		return nil, err
	}
	if s == nil && isRunning(r.Dir) {
		return nil, fmt.Errorf("%s: its coordinator has not started a job yet and does not answer; "+
			"pass the same security flags as to the coordinator, or try again", r.Dir)
	}
	if s == nil {
		return nil, fmt.Errorf("%s: %w", r.Dir, ErrNoRuns)
	}
	if !s.live && isRunning(r.Dir) {
		s.Stale = "no connection to the coordinator; " + describeAge(r.Dir)
	}
	return s, s.filter(names)
}

// filter keeps only the named jobs, unless names is empty.
func (s *Status) filter(names []string) error {
	if len(names) == 0 {
		return nil
	}

	var kept Status
	for _, name := range names {
		found := false
		for i, j := range s.Jobs {
			numbered := s.RunNumbers != nil && strconv.Itoa(s.RunNumbers[i]) == name
			if j.Name != name && j.Id != name && !numbered {
				continue
			}
			found = true
			kept.Jobs = append(kept.Jobs, j)
			if s.RunNumbers != nil {
				kept.RunNumbers = append(kept.RunNumbers, s.RunNumbers[i])
			}
		}

		if !found {
			return &client.NotFoundError{Job: name}
		}
	}

	s.Jobs = kept.Jobs
	s.RunNumbers = kept.RunNumbers
	return nil
}

// QueryCoordinator lists the jobs of the coordinator that writes to dir. It returns nil if none
// responds.
func (r Reader) QueryCoordinator(ctx context.Context, dir string) (*coordpb.JobList, error) {
	coord, err := endpoints.Announced(dir)
	if len(coord) == 0 || r.Connect == nil || err != nil {
		return nil, err
	}

	c, err := r.Connect(dir, coord)
	if err != nil {
		return nil, err
	}
	list, _ := c.List(ctx, true) // The caller falls back to the files.
	return list, context.Cause(ctx)
}

// isRunning reports whether a coordinator has announced itself in dir.
func isRunning(dir string) bool {
	coord, _ := endpoints.Announced(dir)
	return coord != nil
}

// describeAge says when the files of a run, a queue or a sweep last changed.
func describeAge(dir string) string {
	var newest time.Time
	files := os.DirFS(dir)
	for _, pattern := range []string{"*.json*", "*/*.json*", sweep.RunsDir + "/*/*.json*"} {
		names, _ := fs.Glob(files, pattern)
		for _, name := range names {
			if info, err := fs.Stat(files, name); err == nil && info.ModTime().After(newest) {
				newest = info.ModTime()
			}
		}
	}
	return "the files were last updated " + format.Duration(max(0, time.Since(newest).Seconds())) + " ago"
}

// readRuns returns the jobs in dir or else in its immediate subdirectories, or nil if there are
// none. An unnamed job is given name.
func (r Reader) readRuns(ctx context.Context, dir, name string) (*Status, error) {
	list, err := r.QueryCoordinator(ctx, dir)
	if err != nil {
		return nil, err
	}

	if list != nil {
		for _, j := range list.Jobs {
			if j.Name == j.Id {
				j.Name = name
			}
		}
		return FromList(list), nil
	}

	j, err := ReadJob(dir, name)
	if err != nil {
		return nil, err
	}

	if j != nil {
		s := &Status{Jobs: []*coordpb.Job{j}}
		if j.Status == outputs.Stopped {
			s.Summary = "no coordinator is running; rerun the training command to resume\n" + describeAge(dir)
		}
		if j.Status == coordpb.StatusRunning {
			s.Stale = "no connection to the coordinator; " + describeAge(dir)
		}
		return s, nil
	}

	if dir != r.Dir {
		return nil, nil
	}

	all := &Status{}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}

	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		s, err := r.readRuns(ctx, filepath.Join(dir, e.Name()), e.Name())
		if err != nil {
			return nil, err
		}
		if s != nil {
			all.Jobs = append(all.Jobs, s.Jobs...)
			all.Stale = cmp.Or(all.Stale, s.Stale)
		}
	}

	if len(all.Jobs) == 0 {
		return nil, nil
	}
	return all, nil
}

// ReadJob reads the job in dir from its files and sets its name. It returns nil if dir has no job.
func ReadJob(dir, name string) (*coordpb.Job, error) {
	j, err := outputs.ReadJob(dir)
	if j == nil || err != nil {
		return nil, err
	}
	j.Name = name

	// A job's directory is that of its coordinator, or one level below a queue's.
	owners := []string{dir, filepath.Join(dir, "..")}
	if j.Status == coordpb.StatusRunning && !slices.ContainsFunc(owners, isRunning) { // The coordinator was killed.
		j.Status = outputs.Stopped
	}
	return j, nil
}

// readSweep returns the runs of a sweep, or nil if the directory is not a sweep.
func (r Reader) readSweep(ctx context.Context) (*Status, error) {
	plan, err := sweep.ReadPlan(r.Dir)
	if err != nil || plan.Runs == nil {
		return nil, err
	}
	queue, err := r.QueryCoordinator(ctx, r.Dir)
	if err != nil {
		return nil, err
	}
	jobs, err := plan.Jobs(r.Dir, queue.GetJobs())
	if err != nil {
		return nil, err
	}

	s := &Status{Jobs: jobs, Cluster: queue.GetCluster(), live: queue != nil}
	for i, j := range jobs {
		s.RunNumbers = append(s.RunNumbers, i+1)
		if queue != nil || j.Status != coordpb.StatusRunning {
			continue
		}

		// A local run has its own coordinator.
		run, err := r.readRuns(ctx, filepath.Join(r.Dir, sweep.RunsDir, j.Name), j.Name)
		if err != nil {
			return nil, err
		}
		if run != nil && len(run.Jobs) > 0 {
			jobs[i] = run.Latest()
			s.Cluster = cmp.Or(run.Cluster, s.Cluster)
			s.live = s.live || run.live
		}
	}

	finished := sweep.Count(jobs, coordpb.StatusFinished)
	s.Summary = fmt.Sprintf("%d of %s finished", finished, format.Count(len(jobs), "run"))
	if n := sweep.Count(jobs, coordpb.StatusFailed, coordpb.StatusCancelled); n > 0 {
		s.Summary += fmt.Sprintf(", %d without a result", n)
	}
	if left := sweep.TimeLeft(jobs); left > 0 && s.live {
		s.Summary += ", about " + format.Duration(left.Seconds()) + " left"
	}
	if s.live {
		s.Summary += "; " + jobview.Cluster(s.Cluster)
	} else if finished < len(jobs) && !isRunning(r.Dir) {
		s.Summary += "; rerun dpt sweep to resume"
	}
	return s, nil
}
