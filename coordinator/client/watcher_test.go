package client

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func running() *coordpb.JobUpdate {
	return &coordpb.JobUpdate{
		Job:         &coordpb.Job{Id: "1", Name: "cb-1"},
		Steps:       []*coordpb.JobStep{{Step: 123_456}},
		Evaluations: []*coordpb.JobEvaluation{{Step: 120_000}},
	}
}

// brokenStreams serves scripted streams, all but the last of which end in an error.
type brokenStreams struct {
	coordpb.JobServiceClient
	streams [][]*coordpb.JobUpdate
	cursors []int64 // cursors records each request's AfterStep.
}

type brokenStream struct {
	grpc.ClientStream
	rest []*coordpb.JobUpdate
	end  error
}

func (s *brokenStream) Recv() (*coordpb.JobUpdate, error) {
	if len(s.rest) == 0 {
		return nil, s.end
	}
	u := s.rest[0]
	s.rest = s.rest[1:]
	return u, nil
}

func (c *brokenStreams) Watch(
	_ context.Context, m *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	c.cursors = append(c.cursors, m.AfterStep)
	s := &brokenStream{rest: c.streams[0], end: errors.New("the leader is gone")}
	c.streams = c.streams[1:]
	if len(c.streams) == 0 {
		s.end = io.EOF
	}
	return s, nil
}

// Steps and evaluations are not duplicated after a leader change.
func TestWatcherResumes(t *testing.T) {
	first := running()
	ticker := running()
	ticker.Steps = []*coordpb.JobStep{{Step: 123_457}}
	ticker.Evaluations = append(ticker.Evaluations, &coordpb.JobEvaluation{Step: 123_457})
	jobs := &brokenStreams{streams: [][]*coordpb.JobUpdate{{first}, {ticker}}}

	var steps, evaluations []int64
	w := &Watcher{OnUpdate: func(u *coordpb.JobUpdate) {
		for _, s := range u.Steps {
			steps = append(steps, s.Step)
		}
		for _, e := range u.Evaluations {
			evaluations = append(evaluations, e.Step)
		}
	}}
	assert.Error(t, w.Watch(t.Context(), jobs), "no error from a stream that breaks off")
	assert.NoError(t, w.Watch(t.Context(), jobs))
	assert.Equal(t, []int64{123_456, 123_457}, steps)
	assert.Equal(t, []int64{120_000, 123_457}, evaluations)
	assert.Equal(t, []int64{0, 123_456}, jobs.cursors, "requested the steps after, want only unseen steps")

	assert.Equalf(t, "cb-1", w.Job().GetName(), "the job is %v", w.Job())
}

func TestWatcherKeepsTheSpecOfItsJob(t *testing.T) {
	started := &coordpb.JobUpdate{Job: &coordpb.Job{Id: "1", Spec: []byte("{}")}}
	specAfter := func(last *coordpb.Job) string {
		jobs := &brokenStreams{streams: [][]*coordpb.JobUpdate{{started, {Job: last}}}}
		w := &Watcher{OnUpdate: func(*coordpb.JobUpdate) {}}
		require.NoError(t, w.Watch(t.Context(), jobs))
		return string(w.Job().Spec)
	}

	assert.Equal(t, "{}", specAfter(&coordpb.Job{Id: "1", Status: "finished"}))
	assert.Empty(t, specAfter(&coordpb.Job{Id: "2", Status: coordpb.StatusPending}))
}

// silentJobs serves streams that block until they are canceled.
type silentJobs struct{ coordpb.JobServiceClient }

type silentStream struct {
	grpc.ClientStream
	ctx context.Context
}

func (s silentStream) Recv() (*coordpb.JobUpdate, error) {
	<-s.ctx.Done()
	return nil, s.ctx.Err()
}

func (silentJobs) Watch(
	ctx context.Context, _ *coordpb.WatchJob, _ ...grpc.CallOption,
) (grpc.ServerStreamingClient[coordpb.JobUpdate], error) {
	return silentStream{ctx: ctx}, nil
}

func TestWatcherEndsWithItsContext(t *testing.T) {
	for range 100 { // Repeat to cover both select orders.
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error)
		go func() { ended <- (&Watcher{OnUpdate: func(*coordpb.JobUpdate) {}}).Watch(ctx, silentJobs{}) }()
		cancel()
		require.Error(t, <-ended, "got no error for an unfinished job")
	}
}
