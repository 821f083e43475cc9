package dashboard

import (
	"context"
	"io"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/internal/clock"
)

// Retain follows the coordinator until ctx is done, and keeps the last state of its job,
// so that the page still loads after the coordinator has exited. Call it after Watch or WatchDir.
func (d *Dashboard) Retain(ctx context.Context) {
	if d.dir != nil {
		<-ctx.Done() // The files outlast the coordinator.
		return
	}

	for ctx.Err() == nil {
		history := new(rundir.History)
		w := client.Watcher{Request: coordpb.WatchJob{Points: maxPoints}, OnUpdate: func(u *coordpb.JobUpdate) {
			if u.Job != nil && !u.Job.HasEnded() {
				d.final.Store(nil)
			}
			history.Add(u)
		}}

		jobs := *d.jobs.Load()
		w.Follow(ctx, jobs)
		if history.Job.HasEnded() {
			d.final.Store(&finalJob{JobServiceClient: jobs, history: history})
		}

		_ = clock.Sleep(ctx, refreshInterval)
	}
}

// finalJob is a job service that answers queries from the history of a job that has ended.
type finalJob struct {
	coordpb.JobServiceClient
	history *rundir.History
}

func (f *finalJob) Steps(_ context.Context, m *coordpb.ListSteps, _ ...grpc.CallOption) (*coordpb.StepList, error) {
	return &coordpb.StepList{Steps: f.history.StepsIn(m.After, m.Through)}, nil
}

func (f *finalJob) Watch(
	_ context.Context, m *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	return &oneUpdate{update: &coordpb.JobUpdate{
		Job:         f.history.Job,
		Steps:       f.history.StepsIn(m.AfterStep, 0),
		Evaluations: f.history.Evaluations,
		Events:      f.history.EventsAfter(m.EventsAfter),
	}}, nil
}

// oneUpdate is a stream of one message. It supports only Recv.
type oneUpdate struct {
	grpc.ClientStream
	update *coordpb.JobUpdate
}

func (s *oneUpdate) Recv() (*coordpb.JobUpdate, error) {
	u := s.update
	s.update = nil
	if u == nil {
		return nil, io.EOF
	}
	return u, nil
}
