package client

import (
	"context"
	"errors"
	"io"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// Watcher follows a job through changes of the leader. One goroutine uses it.
type Watcher struct {
	// Request says which job, and what of it. Each stream that breaks off moves it on.
	Request coordpb.WatchJob
	// OnUpdate gets what is new, each step, evaluation and event once; every second in which nothing is,
	// it gets an empty update.
	OnUpdate func(*coordpb.JobUpdate)

	job         *coordpb.Job // the last one seen
	evaluations int          // of it
}

// Watch follows the job until it is over and its files are written; then it returns nil. After an
// error that is temporary, the caller calls it again.
func (w *Watcher) Watch(ctx context.Context, jobs coordpb.JobsClient) error {
	for {
		if again, err := w.watchStream(ctx, jobs); !again {
			return err
		}
	}
}

// watchStream follows the job on one stream. again means that it is another job than before, of
// which the stream has left out the first steps.
func (w *Watcher) watchStream(ctx context.Context, jobs coordpb.JobsClient) (again bool, err error) {
	ctx, cancel := context.WithCancel(ctx)
	stream, err := jobs.Watch(ctx, &w.Request)
	if err != nil {
		cancel()
		return false, err
	}
	type received struct {
		update *coordpb.JobUpdate
		err    error
	}
	updates, ended := make(chan received), make(chan struct{})
	go func() {
		defer close(ended)
		for err := error(nil); err == nil; {
			var u *coordpb.JobUpdate
			u, err = stream.Recv()
			select {
			case updates <- received{u, err}:
			case <-ctx.Done():
				return
			}
		}
	}()
	defer func() { cancel(); <-ended }()
	second := time.NewTicker(time.Second)
	defer second.Stop()
	told := w.evaluations // the stream tells of them once more
	seen := false         // a job on this stream
	for {
		var r received
		select {
		case r = <-updates:
		case <-second.C:
			w.OnUpdate(&coordpb.JobUpdate{})
			continue
		case <-ctx.Done():
			return false, status.FromContextError(ctx.Err()).Err()
		}
		u := r.update
		if errors.Is(r.err, io.EOF) {
			return false, nil
		} else if r.err != nil {
			return false, r.err
		}
		if u.Job != nil {
			another := w.job != nil && u.Job.Id != w.job.Id
			missing := another && !seen && w.Request.AfterStep > 0
			if another {
				w.evaluations, told, w.Request.AfterStep = 0, 0, 0
			}
			w.job, seen = u.Job, true
			if missing {
				return true, nil
			}
		}
		skip := min(told, len(u.Evaluations))
		told -= skip
		u.Evaluations = u.Evaluations[skip:]
		w.evaluations += len(u.Evaluations)
		if n := len(u.Steps); n > 0 {
			w.Request.AfterStep = u.Steps[n-1].Step
		}
		if n := len(u.Events); n > 0 {
			w.Request.EventsAfter = u.Events[n-1].Time
		}
		w.OnUpdate(u)
	}
}

// Job is the job as it was last seen, without settings and evaluations; nil before the first
// update.
func (w *Watcher) Job() *coordpb.Job { return w.job }

// Follow watches the job of a coordinator in this process, until the job is over, the coordinator
// ends, or ctx does.
func (w *Watcher) Follow(ctx context.Context, jobs coordpb.JobsClient) {
	for {
		err := w.Watch(ctx, jobs)
		if err == nil || status.Code(err) == codes.Canceled || ctx.Err() != nil {
			return
		}
		select {
		case <-time.After(200 * time.Millisecond): // an election is under way
		case <-ctx.Done():
			return
		}
	}
}

// CurrentState returns all that there is to see of a job now; nothing if there is no job.
func CurrentState(ctx context.Context, jobs coordpb.JobsClient, wanted *coordpb.WatchJob) (*coordpb.JobUpdate, error) {
	ctx, cancel := context.WithCancel(ctx) // ends the stream
	defer cancel()
	stream, err := jobs.Watch(ctx, wanted)
	if err != nil {
		return nil, err
	}
	u, err := stream.Recv() // the first update has it all
	if errors.Is(err, io.EOF) {
		return &coordpb.JobUpdate{}, nil
	}
	return u, err
}
