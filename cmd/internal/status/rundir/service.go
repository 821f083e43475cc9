package rundir

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"slices"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/sleep"
)

// JobsClient returns a read-only jobs service backed by the directory. It supports List, Steps and
// Watch; other RPCs fail with the code Unimplemented.
func (r Reader) JobsClient() coordpb.JobsClient {
	return &fileJobs{JobsClient: coordpb.NewJobsClient(unsupported{}), Reader: r}
}

type fileJobs struct {
	coordpb.JobsClient
	Reader
}

// unsupported is a connection on which every RPC fails.
type unsupported struct{}

var errReadOnly = status.Error(codes.Unimplemented, "this operation requires a running coordinator")

func (unsupported) Invoke(context.Context, string, any, any, ...grpc.CallOption) error {
	return errReadOnly
}

func (unsupported) NewStream(context.Context, *grpc.StreamDesc, string, ...grpc.CallOption) (grpc.ClientStream, error) {
	return nil, errReadOnly
}

// JobDir returns the directory that holds the named job's files, or "" if there is none.
func (r Reader) JobDir(name string) string {
	for _, at := range []string{r.Dir, filepath.Join(r.Dir, name), filepath.Join(r.Dir, sweep.RunsDir, name)} {
		if _, err := os.Stat(filepath.Join(at, "job.json")); err == nil {
			return at
		}
	}
	return ""
}

// List implements coordpb.JobsClient. It uses names as IDs, because runs with equal settings share
// an ID.
func (f *fileJobs) List(ctx context.Context, m *coordpb.ListJobs, _ ...grpc.CallOption) (*coordpb.JobList, error) {
	s, err := f.Read(ctx)
	if err != nil {
		return nil, status.Error(codes.Unavailable, err.Error())
	}

	list := &coordpb.JobList{Time: time.Now().UnixNano()}
	for _, j := range s.Jobs {
		if len(m.Names) > 0 && !slices.Contains(m.Names, j.Name) && !slices.Contains(m.Names, j.Id) {
			continue
		}
		j.Id = j.Name
		if j.Status == coordpb.StatusRunning {
			j.Reason = s.Stale
		}
		if !m.Evaluations {
			j.Evaluations = nil
			j.Spec = nil
		}
		list.Jobs = append(list.Jobs, j)
	}

	return list, nil
}

// find returns a job by name or ID, or the latest job if name is empty.
func (f *fileJobs) find(ctx context.Context, name string) (*coordpb.Job, error) {
	wanted := &coordpb.ListJobs{Evaluations: true}
	if name != "" {
		wanted.Names = []string{name}
	}

	list, err := f.List(ctx, wanted)
	if err != nil {
		return nil, err
	}
	if len(list.Jobs) == 0 {
		return nil, status.Errorf(codes.NotFound, "found no run %q in %s", name, f.Dir)
	}

	found := Status{Jobs: list.Jobs}
	return found.Latest(), nil
}

// defaultPoints limits the number of steps in a response, unless the request has a limit.
const defaultPoints = 1000

// Steps implements coordpb.JobsClient.
func (f *fileJobs) Steps(ctx context.Context, m *coordpb.ListSteps, _ ...grpc.CallOption) (*coordpb.StepList, error) {
	j, err := f.find(ctx, m.Job)
	if err != nil {
		return nil, err
	}

	return f.steps(j, m.After, cmp.Or(m.Through, j.Step), cmp.Or(int(m.Points), defaultPoints))
}

func (f *fileJobs) steps(j *coordpb.Job, after, through int64, points int) (*coordpb.StepList, error) {
	dir := f.JobDir(j.Name)
	if dir == "" {
		return new(coordpb.StepList), nil // The job ran on a remote coordinator.
	}

	lines, err := outputs.Steps(dir, after, through, points)
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}

	return &coordpb.StepList{Steps: outputs.Protos(lines)}, nil
}

// Watch implements coordpb.JobsClient. The stream stays open because the run may be resumed.
func (f *fileJobs) Watch(
	ctx context.Context, m *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	return &fileStream{ctx: ctx, files: f, wanted: m.Job, step: m.AfterStep}, nil
}

// fileStream polls a run's files for updates.
type fileStream struct {
	grpc.ClientStream // Only Recv is supported.
	ctx               context.Context
	files             *fileJobs
	wanted            string

	job         *coordpb.Job // These fields record what has been sent.
	step        int64
	evaluations int
}

const fileInterval = 2 * time.Second

// Recv implements grpc.ServerStreamingClient.
func (s *fileStream) Recv() (*coordpb.JobUpdate, error) {
	for {
		u, err := s.next()
		if err != nil || proto.Size(u) > 0 {
			return u, err
		}
		if sleep.For(s.ctx, fileInterval) != nil {
			return nil, status.FromContextError(s.ctx.Err()).Err()
		}
	}
}

func (s *fileStream) next() (*coordpb.JobUpdate, error) {
	j, err := s.files.find(s.ctx, s.wanted)
	if err != nil {
		return nil, err
	}

	if s.job != nil && j.Id != s.job.Id { // A newer job has started.
		s.job = nil
		s.step = 0
		s.evaluations = 0
	}

	list, err := s.files.steps(j, s.step, j.Step, defaultPoints)
	if err != nil {
		return nil, err
	}

	sent := min(s.evaluations, len(j.Evaluations))
	u := &coordpb.JobUpdate{Steps: list.Steps, Evaluations: j.Evaluations[sent:]}
	s.step = j.Step
	s.evaluations = len(j.Evaluations)
	j.Evaluations = nil

	if !proto.Equal(j, s.job) {
		s.job = j
		u.Job = j
	}
	return u, nil
}
