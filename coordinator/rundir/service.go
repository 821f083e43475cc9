package rundir

import (
	"cmp"
	"context"
	"os"
	"path/filepath"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/clock"
)

// Service returns a job service that follows the named run or, if name is empty, the
// latest one, as [Reader.Read] finds it.
// It supports Status, Steps and Watch; other RPCs fail with the code Unimplemented.
func (r Reader) Service(name string) coordpb.JobServiceClient {
	return &fileService{JobServiceClient: coordpb.NewJobServiceClient(unsupported{}), reader: r, name: name}
}

type fileService struct {
	coordpb.JobServiceClient
	reader Reader
	name   string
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

// Status implements coordpb.JobServiceClient.
func (f *fileService) Status(
	ctx context.Context, _ *coordpb.GetStatus, _ ...grpc.CallOption,
) (*coordpb.JobStatus, error) {
	s, _, err := f.find(ctx)
	return s, err
}

// RunID returns the ID that [Reader.Service] gives a job. The job's own is not enough, because copies of
// a run share it. Nor is the name, because another job may replace the one in a directory.
func RunID(j *coordpb.Job) string { return j.Name + " " + j.Id }

// find returns the run, with its cluster if its coordinator has answered, and what is remembered of it.
func (f *fileService) find(ctx context.Context) (*coordpb.JobStatus, *History, error) {
	s, err := f.reader.Read(ctx)
	if err != nil {
		return nil, nil, status.Error(codes.Unavailable, err.Error())
	}

	j := s.Latest()
	if f.name != "" {
		i, found := s.Find(f.name)
		if !found {
			return nil, nil, status.Errorf(codes.NotFound, "found no run %q in %s", f.name, f.reader.Dir)
		}
		j = s.Jobs[i]
	}

	dir := f.reader.JobDir(j.Name)
	remembered := f.reader.Memory.history(dir, j.Id)
	j.Id = RunID(j)
	cluster, answered := s.clusters[j]
	if j.Status == coordpb.StatusRunning && !answered {
		j.Reason = s.Stale
	}
	if j.Status == outputs.Stopped && j.Reason == "" {
		j.Reason = explainStop(dir)
	}
	return &coordpb.JobStatus{Job: j, Cluster: cluster, Time: time.Now().UnixNano()}, remembered, nil
}

// defaultPoints limits the number of steps in a response, unless the request has a limit.
const defaultPoints = 4000

// Steps implements coordpb.JobServiceClient.
func (f *fileService) Steps(
	ctx context.Context, m *coordpb.ListSteps, _ ...grpc.CallOption,
) (*coordpb.StepList, error) {
	s, remembered, err := f.find(ctx)
	if err != nil {
		return nil, err
	}
	j := s.Job
	return f.steps(j, remembered, m.After, cmp.Or(m.Through, j.Step), cmp.Or(int(m.Points), defaultPoints))
}

// steps reads the job's files, and continues with the remembered steps if those end early.
func (f *fileService) steps(
	j *coordpb.Job, remembered *History, after, through int64, points int,
) (*coordpb.StepList, error) {
	dir := f.reader.JobDir(j.Name)
	if dir == "" {
		return new(coordpb.StepList), nil // The run has not started.
	}

	steps, err := outputs.Overview(dir, after, through, points)
	if err != nil {
		return nil, status.Error(codes.Internal, err.Error())
	}

	if len(steps) > 0 {
		after = steps[len(steps)-1].Step
	}
	return &coordpb.StepList{Steps: append(steps, remembered.StepsIn(after, through)...)}, nil
}

// Watch implements coordpb.JobServiceClient. The stream stays open because the run may be resumed. An
// update that has the job lacks the cluster only if no coordinator answers.
func (f *fileService) Watch(
	ctx context.Context, m *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	return &fileStream{ctx: ctx, files: f, step: m.AfterStep, event: m.EventsAfter}, nil
}

// fileStream polls a run's files for updates.
type fileStream struct {
	grpc.ClientStream // Only Recv is supported.
	ctx               context.Context
	files             *fileService

	job         *coordpb.Job // These fields record what has been sent.
	cluster     *coordpb.Cluster
	step        int64
	evaluations int
	event       int64
}

const fileInterval = 2 * time.Second

// Recv implements grpc.ServerStreamingClient.
func (s *fileStream) Recv() (*coordpb.JobUpdate, error) {
	for {
		u, err := s.next()
		if err != nil || proto.Size(u) > 0 {
			return u, err
		}
		if clock.Sleep(s.ctx, fileInterval) != nil {
			return nil, status.FromContextError(s.ctx.Err()).Err()
		}
	}
}

func (s *fileStream) next() (*coordpb.JobUpdate, error) {
	found, remembered, err := s.files.find(s.ctx)
	if err != nil {
		return nil, err
	}

	j := found.Job
	if s.job != nil && j.Id != s.job.Id { // A newer run has started.
		s.job = nil
		s.step = 0
		s.evaluations = 0
		s.event = 0
	}

	list, err := s.files.steps(j, remembered, s.step, j.Step, defaultPoints)
	if err != nil {
		return nil, err
	}

	sent := min(s.evaluations, len(j.Evaluations))
	u := &coordpb.JobUpdate{Steps: list.Steps, Evaluations: j.Evaluations[sent:]}
	if n := len(u.Steps); n > 0 { // The files may lag behind the coordinator.
		s.step = u.Steps[n-1].Step
	}
	s.evaluations = max(s.evaluations, len(j.Evaluations))
	j.Evaluations = nil

	if dir := s.files.reader.JobDir(j.Name); dir != "" {
		u.Events = outputs.EventsAfter(outputs.ReadEvents(dir), s.event)
	}
	s.passEvents(u)
	u.Events = append(u.Events, remembered.EventsAfter(s.event)...)
	s.passEvents(u)

	if !proto.Equal(j, s.job) || !proto.Equal(found.Cluster, s.cluster) {
		s.job, s.cluster = j, found.Cluster
		u.Job, u.Cluster = j, found.Cluster
	}
	return u, nil
}

// passEvents moves the stream's position past the events of an update.
func (s *fileStream) passEvents(u *coordpb.JobUpdate) {
	if n := len(u.Events); n > 0 {
		s.event = u.Events[n-1].Time
	}
}
