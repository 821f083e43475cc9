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
	switch {
	case err != nil:
		return nil, err
	case last.Status == coordpb.StatusFinished:
		return last, q.download(ctx, name, r)
	case len(last.Untuned) > 0: // The other runs rely on this one for their baseline.
		if err := q.download(ctx, name, r); err != nil {
			q.logger.Warn("failed to download the score of the untuned model", "job", name, "reason", err)
		}
	}
	return last, nil
}

// download fetches the files of a job that has ended into its run's directory.
func (q *queue) download(ctx context.Context, name string, r *run) error {
	// The file job.json marks a run as finished, so it must not appear before the other files.
	partial := filepath.Join(filepath.Dir(r.dir), "."+r.name)
	if r.file != nil && r.file.Submitted != nil { // Fetch replaces the files of an earlier attempt.
		if err := os.Rename(r.dir, partial); err != nil {
			return err
		}
	}

	if _, err := q.client.Fetch(ctx, name, partial, nil); err != nil {
		return err
	}
	if err := os.Rename(partial, r.dir); err != nil {
		return fmt.Errorf("%w; move the unfinished run %s away, and rerun the command", err, r.dir)
	}
	return nil
}

// canReuse reports whether a job with a run's name and settings will give that run's result. Its
// files may have changed since the job read them.
func (q *queue) canReuse(ctx context.Context, j *coordpb.Job, r *run) (bool, error) {
	switch {
	case len(j.Spec) == 0: // It has not read them yet.
		return true, nil
	case q.onlyClusterHasFiles(r.settings):
		q.warnOfUncheckedFiles()
		return true, nil
	}
	diff, err := q.diffSpec(ctx, j.Spec, r.settings)
	return diff == "", err
}

// submit queues a run. It reuses an existing job if it can, and otherwise takes the next attempt number.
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

		_, err = q.client.Submit(ctx, name, s)
		if status.Code(err) == codes.AlreadyExists {
			continue // An earlier command has used the name with other paths or another revision.
		}
		usable := true
		if err == nil && len(earlier.Jobs) > 0 {
			usable, err = q.canReuse(ctx, earlier.Jobs[0], r)
		}
		if usable || err != nil {
			q.submitted[r] = name
			return err
		}
	}
}
