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
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/format"
)

// ErrNoRuns reports that a directory contains neither a run nor a sweep.
var ErrNoRuns = errors.New("no run or sweep found")

// Unreadable is the status of one of several runs whose files cannot be read. Its reason is the error.
const Unreadable = "unreadable"

// Reader reads an output directory.
type Reader struct {
	Dir string
	// Connect returns a client for a coordinator that is writing to dir. If it is nil or the
	// coordinator does not respond, the files are read instead.
	Connect func(dir string, addrs []string) (*client.Client, error)
	// Timeout, if set, limits the wait for each coordinator.
	Timeout time.Duration
	// Memory, if set, supplies what a replica's files lack.
	Memory *Memory
}

// Status is a snapshot of a set of jobs.
type Status struct {
	Jobs       []*coordpb.Job
	RunNumbers []int            // RunNumbers holds each job's 1-based number in a sweep, or is nil.
	Several    bool             // Several is set if the directory holds runs, instead of being one.
	Cluster    *coordpb.Cluster // Cluster is nil unless a coordinator is running.
	Summary    string           // Summary is an optional line of text about all the jobs.
	// Stale is set if a coordinator is running but the jobs come from its files. It says how old
	// they are.
	Stale string
	Live  bool // Live is set if a coordinator has answered.

	clusters map[*coordpb.Job]*coordpb.Cluster // clusters holds that of each job whose coordinator has answered.
}

// FromCoordinator converts a coordinator's answer to a Status.
func FromCoordinator(s *coordpb.JobStatus) *Status {
	clusters := map[*coordpb.Job]*coordpb.Cluster{s.Job: s.Cluster}
	return &Status{Jobs: []*coordpb.Job{s.Job}, Cluster: s.Cluster, Live: true, clusters: clusters}
}

func newSeveral() *Status {
	return &Status{Several: true, clusters: map[*coordpb.Job]*coordpb.Cluster{}}
}

// add appends the jobs of another status.
func (s *Status) add(other *Status) {
	s.Jobs = append(s.Jobs, other.Jobs...)
	s.Stale = cmp.Or(s.Stale, other.Stale)
	maps.Copy(s.clusters, other.clusters)
}

// unreadable returns the status of one of several runs, so that its error does not hide the others.
func unreadable(name string, err error) *Status {
	return &Status{Jobs: []*coordpb.Job{{Name: name, Status: Unreadable, Reason: err.Error()}}}
}

// Latest returns the last job that is running, or else that has started, or else any, or else nil. A
// sweep that has been given more seeds trains runs in the middle of its list.
func (s *Status) Latest() (latest *coordpb.Job) {
	rank := func(j *coordpb.Job) int {
		switch j.Status {
		case coordpb.StatusRunning:
			return 2
		case coordpb.StatusPending, Unreadable:
			return 0
		}
		return 1
	}
	for _, j := range s.Jobs {
		if latest == nil || rank(j) >= rank(latest) {
			latest = j
		}
	}
	return latest
}

// Read returns the status of the run in the directory, or of all runs below it.
func (r Reader) Read(ctx context.Context) (*Status, error) {
	s, err := r.readSweep(ctx)
	if err == nil && s == nil {
		s, err = r.readRun(ctx, r.Dir, filepath.Clean(r.Dir))
	}
	if err == nil && s == nil {
		s, err = r.readSubdirectories(ctx)
	}
	if err != nil {
		return nil, err
	}
	if s == nil && isRunning(r.Dir) {
		return nil, fmt.Errorf("%s: its coordinator has not started its job yet and does not answer; "+
			"pass the same security flags as to the coordinator, or try again", r.Dir)
	}
	if s == nil {
		return nil, fmt.Errorf("%s: %w", r.Dir, ErrNoRuns)
	}
	if !s.Live && isRunning(r.Dir) {
		s.Stale = explainSilence(r.Dir)
	}
	return s, nil
}

// Find returns the index in Jobs of the run with a name or, in a sweep, a number.
func (s *Status) Find(name string) (index int, found bool) {
	for i, j := range s.Jobs {
		if j.Name == name || s.RunNumbers != nil && strconv.Itoa(s.RunNumbers[i]) == name {
			return i, true
		}
	}
	return 0, false
}

// QueryCoordinator asks the coordinator of the job in dir. It returns nil if none responds.
func (r Reader) QueryCoordinator(ctx context.Context, dir string) (*coordpb.JobStatus, error) {
	c, err := r.connect(dir)
	if c == nil {
		return nil, err
	}
	limited, cancel := r.withTimeout(ctx)
	defer cancel()
	answer, _ := c.Status(limited) // The caller falls back to the files.
	return answer, context.Cause(ctx)
}

// Replicas returns the replicas of the named run's coordinator, or nil if it has none or none responds.
func (r Reader) Replicas(ctx context.Context, name string) *coordpb.ReplicaList {
	c, _ := r.connect(cmp.Or(r.JobDir(name), r.Dir)) // Read reports the error.
	if c == nil {
		return nil
	}
	ctx, cancel := r.withTimeout(ctx)
	defer cancel()
	list, _ := coordpb.NewReplicasClient(c).Members(ctx, &coordpb.ListReplicas{})
	return list
}

func (r Reader) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	if r.Timeout == 0 {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, r.Timeout)
}

// connect returns a client for the coordinator of the job in dir, or nil if it has none.
func (r Reader) connect(dir string) (*client.Client, error) {
	coord, err := outputs.Addresses(dir)
	if len(coord) == 0 || r.Connect == nil || err != nil {
		return nil, err
	}

	c, err := r.Connect(dir, coord)
	if err != nil && !isRunning(dir) {
		return nil, nil // Reading a stopped run must not require credentials.
	}
	return c, err
}

// isRunning reports whether a coordinator has announced itself in dir.
func isRunning(dir string) bool {
	coord, _ := endpoints.Announced(dir)
	return coord != nil
}

// explainStop says what to do about a run that no coordinator answers for.
func explainStop(dir string) string {
	if replicas, _ := outputs.Addresses(dir); len(replicas) > 1 {
		return "this replica has stopped, and no leader answers; if the other replicas have finished the job, " +
			"their directories have the result; otherwise rerun the training commands to resume"
	}
	return "no coordinator is running; rerun the training command to resume"
}

// explainSilence says why the status of a running coordinator's job comes from its files.
func explainSilence(dir string) string {
	text := "no connection to the coordinator; "
	if file, _ := run.Open(dir); file != nil && len(file.Replicas) > 1 {
		text += "no leader answers, and the job waits until a majority of its replicas is up; "
	}
	return text + describeAge(dir)
}

// describeAge says when the files of a run, several runs or a sweep last changed.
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

// readRun returns the job in dir under the given name, or nil if there is none.
func (r Reader) readRun(ctx context.Context, dir, name string) (*Status, error) {
	answer, err := r.QueryCoordinator(ctx, dir)
	if err != nil {
		return nil, err
	}

	if answer != nil {
		r.remember(ctx, dir, answer.Job.Id)
		answer.Job.Name = name
		return FromCoordinator(answer), nil
	}

	j, err := ReadJob(dir, name)
	if err != nil {
		return nil, err
	}

	if j != nil {
		j = r.Memory.update(dir, j)
		s := &Status{Jobs: []*coordpb.Job{j}}
		if j.Status == outputs.Stopped {
			s.Summary = explainStop(dir) + "\n" + describeAge(dir)
		}
		if j.Status == coordpb.StatusRunning {
			s.Stale = explainSilence(dir)
		}
		return s, nil
	}

	return nil, nil
}

// readSubdirectories returns the runs and the runs of sweeps in the immediate subdirectories, or nil if
// there are none. A job's name is its relative path.
func (r Reader) readSubdirectories(ctx context.Context) (*Status, error) {
	entries, err := os.ReadDir(r.Dir)
	if err != nil {
		return nil, err
	}

	all := newSeveral()
	for _, e := range entries {
		if !e.IsDir() || e.Name() == "lost+found" {
			continue
		}
		s, err := r.readSubdirectory(ctx, e.Name())
		if err != nil {
			s = unreadable(e.Name(), err)
		}
		if s != nil {
			all.add(s)
		}
	}
	if len(all.Jobs) == 0 || ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	r.sortByAge(all.Jobs)
	return all, nil
}

func (r Reader) readSubdirectory(ctx context.Context, name string) (*Status, error) {
	inner := r
	inner.Dir = filepath.Join(r.Dir, name)
	s, err := inner.readSweep(ctx)
	if err != nil {
		return nil, err
	}
	if s == nil {
		return r.readRun(ctx, inner.Dir, name)
	}

	for _, j := range s.Jobs {
		j.Name = filepath.Join(name, sweep.RunsDir, j.Name)
	}
	return s, nil
}

// sortByAge puts the jobs that are over first, from the oldest. The others keep their order, because
// their files keep changing.
func (r Reader) sortByAge(jobs []*coordpb.Job) {
	times := map[*coordpb.Job]int64{}
	for _, j := range jobs {
		times[j] = math.MaxInt64
		info, err := os.Stat(filepath.Join(r.Dir, j.Name, "job.json"))
		if err == nil && j.Status != coordpb.StatusRunning {
			times[j] = info.ModTime().UnixNano()
		}
	}
	slices.SortStableFunc(jobs, func(a, b *coordpb.Job) int { return cmp.Compare(times[a], times[b]) })
}

// ReadJob reads the job in dir from its files and sets its name. It returns nil if dir has no job.
func ReadJob(dir, name string) (*coordpb.Job, error) {
	j, err := outputs.ReadJob(dir)
	if j == nil || err != nil {
		return nil, err
	}
	j.Name = name

	if j.Status == coordpb.StatusRunning && !isRunning(dir) { // The coordinator was killed.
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

	s := newSeveral()
	for i, planned := range plan.Runs {
		run, err := r.readPlanned(ctx, planned)
		if err != nil {
			return nil, err
		}
		s.add(run)
		s.RunNumbers = append(s.RunNumbers, i+1)
		s.Cluster = cmp.Or(run.Cluster, s.Cluster)
		s.Live = s.Live || run.Live
	}

	jobs := s.Jobs
	finished := sweep.Count(jobs, coordpb.StatusFinished)
	s.Summary = fmt.Sprintf("%d of %s finished", finished, format.Count(len(jobs), "run"))
	if n := sweep.Count(jobs, coordpb.StatusFailed); n > 0 {
		s.Summary += fmt.Sprintf(", %d without a result", n)
	}
	if left := sweep.TimeLeft(jobs); left > 0 && s.Live {
		s.Summary += ", about " + format.Duration(left.Seconds()) + " left"
	}
	if !s.Live && finished < len(jobs) && !isRunning(r.Dir) {
		s.Summary += "; rerun dpt sweep to resume"
	}
	return s, nil
}

// readPlanned returns the status of one run of a sweep. Each run has its own coordinator.
func (r Reader) readPlanned(ctx context.Context, planned sweep.PlannedRun) (*Status, error) {
	j, err := planned.Job(r.Dir)
	if err != nil {
		return unreadable(planned.Name, err), nil
	}
	if j.Status == coordpb.StatusRunning {
		if s, err := r.readRun(ctx, filepath.Join(r.Dir, sweep.RunsDir, j.Name), j.Name); s != nil || err != nil {
			return s, err
		}
	}
	return &Status{Jobs: []*coordpb.Job{j}}, nil
}
