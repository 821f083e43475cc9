package sweepcmd

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/cmd/internal/flags/models"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
)

// maxOutstanding bounds the runs that wait in the queue at a time.
const maxOutstanding = 256

// queue trains runs on a cluster, and downloads their directories. It submits them ahead, so that the
// cluster keeps working if the command is interrupted.
type queue struct {
	*sweeper
	client    *client.Client
	pending   []*run            // pending holds the runs that have not been submitted.
	submitted map[*run]string   // submitted holds the job names of the outstanding runs.
	pinned    map[string]string // pinned maps each model to the revision that all of its runs use.
}

func (f *sweeper) newQueue(runs []*run) (*queue, error) {
	c, err := f.Client(client.Config{RetryTimeout: client.RetryForever, Logger: f.logger})
	return &queue{
		sweeper: f, client: c, pending: slices.DeleteFunc(slices.Clone(runs), (*run).isFinished),
		submitted: map[*run]string{}, pinned: map[string]string{},
	}, err
}

// train is a trainFunc. It must be called for the unfinished runs in their order.
func (q *queue) train(ctx context.Context, r *run, onUpdate func(*coordpb.JobUpdate)) (*coordpb.Job, error) {
	for len(q.pending) > 0 && len(q.submitted) < maxOutstanding {
		if err := q.submit(ctx, q.pending[0]); err != nil {
			return nil, err
		}
		q.pending = q.pending[1:]
	}
	name := q.submitted[r]
	delete(q.submitted, r)

	last, err := q.client.Watch(ctx, &coordpb.WatchJob{Job: name}, func(u *coordpb.JobUpdate) {
		for _, notice := range job.ParseNotices(u.Job.GetNotices()) {
			notice.Log(ctx, q.jobLogger)
		}
		onUpdate(u)
	})
	if err != nil || last.Status != coordpb.StatusFinished {
		return last, err
	}

	// A directory with job.json counts as a finished run, so it must not appear before its other files.
	partial := filepath.Join(filepath.Dir(r.dir), "."+r.name)
	if _, err := q.client.Fetch(ctx, name, partial, nil); err != nil {
		return nil, err
	}
	if err := os.Rename(partial, r.dir); err != nil {
		return nil, fmt.Errorf("%w; move the unfinished run %s away, and rerun the command", err, r.dir)
	}
	return last, nil
}

// submit queues a run. It reuses a queued, running or finished job, and otherwise takes the next
// attempt number.
func (q *queue) submit(ctx context.Context, r *run) (err error) {
	s := r.settings
	if q.pinned[s.Model] == "" {
		q.pinned[s.Model], err = models.Pin(ctx, s.Model, q.logger)
		if err != nil {
			return err
		}
	}
	s.Model = q.pinned[s.Model]

	for attempt := 1; ; attempt++ {
		name := sweep.JobPrefix(q.out) + r.name
		if attempt > 1 {
			name += fmt.Sprint(".", attempt)
		}

		earlier, err := coordpb.NewJobsClient(q.client).List(ctx, &coordpb.ListJobs{Names: []string{name}})
		if err != nil {
			return err
		}
		if sweep.Count(earlier.Jobs, coordpb.StatusFailed, coordpb.StatusCancelled) > 0 {
			continue
		}

		// An earlier command may have used the name with other paths or another revision.
		if _, err := q.client.Submit(ctx, name, s); status.Code(err) != codes.AlreadyExists {
			q.submitted[r] = name
			return err
		}
	}
}
