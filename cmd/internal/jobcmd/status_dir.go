package jobcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/format"
)

// lookAtDir finds out how the jobs stand whose outputs are in --out: by the coordinator that writes
// there, or by the files. It is an error if one of the names is not there.
func (f *coordFlags) lookAtDir(ctx context.Context, cmd *cli.Command, names []string) (*standing, error) {
	s, err := f.lookAtSweep(ctx, cmd)
	if err == nil && s == nil {
		s, err = f.lookAtRuns(ctx, cmd, f.dir, filepath.Clean(f.dir))
	}
	if err != nil {
		return nil, err
	}
	if s == nil {
		return nil, cli.Final(fmt.Errorf("%s: found no run and no sweep, want the --out of dpt train, dpt-coord or "+
			"dpt sweep", f.dir))
	}
	return s, s.restrict(names)
}

// restrict leaves out the jobs that the names do not name; none names all of them.
func (s *standing) restrict(names []string) error {
	if len(names) == 0 {
		return nil
	}
	var kept standing
	for _, name := range names {
		found := false
		for i, j := range s.jobs {
			numbered := s.runs != nil && strconv.Itoa(s.runs[i]) == name
			if j.Name != name && j.Id != name && !numbered {
				continue
			}
			found = true
			if kept.jobs = append(kept.jobs, j); s.runs != nil {
				kept.runs = append(kept.runs, s.runs[i])
			}
		}
		if !found {
			return cli.Final(fmt.Errorf("found no job %q there, want the name, the id or, in a sweep, the number of "+
				"one; dpt status --out without any lists all", name))
		}
	}
	s.jobs, s.runs = kept.jobs, kept.runs
	return nil
}

// askWriter asks the coordinator that writes to a directory for its jobs; nil if there is none.
func (f *coordFlags) askWriter(ctx context.Context, cmd *cli.Command, dir string) (*coordpb.JobList, error) {
	coord, err := outputs.Announced(dir)
	if coord == nil || err != nil {
		return nil, err
	}
	at := coordFlags{coord: coord, security: f.security, dialer: f.dialer}
	if err := at.check(cmd); err != nil {
		return nil, err
	}
	return listJobs(ctx, &at, true)
}

// lookAtRuns looks at the jobs in a directory and, if there are none, at those one level below; nil
// if there are none either. A job that came by no queue goes by the name that is given.
func (f *coordFlags) lookAtRuns(ctx context.Context, cmd *cli.Command, dir, name string) (*standing, error) {
	list, err := f.askWriter(ctx, cmd, dir)
	if err != nil {
		return nil, err
	}
	if list != nil {
		for _, j := range list.Jobs {
			if j.Name == j.Id {
				j.Name = name
			}
		}
		return standingOf(list), nil
	}
	j, err := readStopped(dir, name)
	if err != nil {
		return nil, err
	}
	if j != nil {
		s := &standing{jobs: []*coordpb.Job{j}}
		if j.Status == outputs.Stopped {
			s.remark = "nothing runs there now; the command that started the job goes on from there"
		}
		return s, nil
	}
	if dir != f.dir {
		return nil, nil
	}

	// A directory of runs, or that of a queue.
	all := &standing{}
	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if !e.IsDir() {
			continue
		}
		s, err := f.lookAtRuns(ctx, cmd, filepath.Join(dir, e.Name()), e.Name())
		if err != nil {
			return nil, err
		}
		if s != nil {
			all.jobs = append(all.jobs, s.jobs...)
		}
	}
	if len(all.jobs) == 0 {
		return nil, nil
	}
	return all, nil
}

// readStopped reads the job in a directory that no coordinator writes to; nil if there is none.
func readStopped(dir, name string) (*coordpb.Job, error) {
	j, err := outputs.ReadJob(dir)
	if j == nil || err != nil {
		return nil, err
	}
	if j.Name = name; j.Status == string(fsm.Running) { // when it was killed
		j.Status = outputs.Stopped
	}
	return j, nil
}

// lookAtSweep looks at the runs of a sweep; nil if the directory has none.
func (f *coordFlags) lookAtSweep(ctx context.Context, cmd *cli.Command) (*standing, error) {
	if _, err := os.Stat(filepath.Join(f.dir, sweep.GridFile)); errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	grid, err := sweep.ReadGrid(f.dir)
	if err != nil {
		return nil, err
	}
	list, err := f.askWriter(ctx, cmd, f.dir)
	if err != nil {
		return nil, err
	}
	results, err := sweep.Read(f.dir) // after the jobs, so that none is in neither
	if err != nil {
		return nil, err
	}
	var jobs []*coordpb.Job
	if list != nil {
		jobs = list.Jobs
	} else if jobs, err = stoppedRuns(filepath.Join(f.dir, sweep.RunsDir), results); err != nil {
		return nil, err
	}
	o := sweep.NewOverview(grid, results, jobs, filepath.Base(f.dir)+".")

	s := &standing{jobs: o.Runs, cluster: list.GetCluster()}
	for i := range o.Runs {
		s.runs = append(s.runs, i+1)
	}
	s.remark = fmt.Sprintf("%d of %s finished", o.Count(fsm.Finished), progress.Count(o.Total, "run"))
	if n := o.Count(fsm.Failed) + o.Count(fsm.Cancelled); n > 0 {
		s.remark += fmt.Sprintf(", %d without a result", n)
	}
	switch {
	case list != nil && o.SecondsLeft > 0:
		s.remark += fmt.Sprintf(", about %s left; %s", format.Duration(o.SecondsLeft), describeCluster(list.Cluster))
	case list != nil:
		s.remark += "; " + describeCluster(list.Cluster)
	case o.Count(fsm.Finished) < o.Total:
		s.remark += "; nothing runs now, and the same dpt sweep command goes on from there"
	}
	return s, nil
}

// stoppedRuns reads the jobs of a sweep's runs that have no result, in a directory that no
// coordinator writes to.
func stoppedRuns(dir string, results []sweep.Result) (jobs []*coordpb.Job, err error) {
	entries, err := os.ReadDir(dir)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil // they are on a coordinator elsewhere
	} else if err != nil {
		return nil, err
	}
	for _, e := range entries {
		if slices.ContainsFunc(results, func(r sweep.Result) bool { return r.Key == e.Name() }) {
			continue
		}
		j, err := readStopped(filepath.Join(dir, e.Name()), e.Name())
		if err != nil {
			return nil, err
		}
		if j != nil {
			jobs = append(jobs, j)
		}
	}
	return jobs, nil
}
