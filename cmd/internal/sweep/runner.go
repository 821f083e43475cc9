package sweep

import (
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"maps"
	"math"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/sleep"
)

// Jobs is a coordinator's queue. Its methods block while the coordinator is unreachable.
type Jobs interface {
	// Submit queues a job. It does nothing if the queue has a job of that name and those settings.
	Submit(ctx context.Context, name string, s job.Settings) error
	// List returns the named jobs that exist, with their evaluations, in queue order.
	List(ctx context.Context, names []string) ([]*coordpb.Job, error)
}

// Runner runs a grid through a coordinator's queue.
type Runner struct {
	Jobs       Jobs
	Grid       Grid
	Prefix     string // Prefix distinguishes the jobs of sweeps that share a coordinator.
	Results    *Results
	Logger     *slog.Logger
	Poll       time.Duration         // Poll is the interval between calls to Jobs.List.
	Finished   func(done, total int) // Finished, if set, is called when runs end.
	OnProgress func(Progress)        // OnProgress, if set, is called after each poll.
}

// Progress describes the state of Runner.Run.
type Progress struct {
	Done, Total int
	Run         string // Run is the key of the active run, if any.
	Job         *coordpb.Job
	Left        time.Duration
}

const (
	// maxOutstanding bounds the runs that wait in the queue at a time.
	maxOutstanding = 256
	// maxAttempts limits the submissions of a run. Each call to Run resubmits a failed or cancelled
	// run once.
	maxAttempts = 100
)

// tally is the progress of a call of Run.
type tally struct {
	started      time.Time
	before       int // before counts the results that existed at the start.
	done         int
	total        int
	failed       int
	firstFailure string
}

// Run executes the runs that have no result, in grid order. If a run fails or is cancelled, it
// continues with the others and returns an error at the end. The next call retries that run.
func (r *Runner) Run(ctx context.Context) error {
	n := r.Results.Len()
	progress := &tally{started: time.Now(), before: n, done: n, total: r.Grid.Total()}
	recipe, length, err := r.Grid.Budget()
	if err != nil {
		return err
	}
	r.Logger.Info("sweep", "preset", r.Grid.Preset, "runs", progress.total, "done", progress.done,
		"each", length, "recipe", recipe)

	outstanding := map[string]Run{} // The key is the job name.
	todo := slices.DeleteFunc(r.Grid.ShardRuns(), r.Results.Has)
	for len(todo) > 0 || len(outstanding) > 0 {
		for len(todo) > 0 && len(outstanding) < maxOutstanding {
			name, err := r.submit(ctx, todo[0])
			if err != nil {
				return fmt.Errorf("run %s: %w", todo[0].Key(), err)
			}
			outstanding[name] = todo[0]
			todo = todo[1:]
		}

		jobs, err := r.Jobs.List(ctx, slices.Sorted(maps.Keys(outstanding)))
		if err != nil {
			return err
		}

		ended := 0
		for _, j := range jobs {
			run, ours := outstanding[j.Name]
			status := j.Status
			if !ours || status == coordpb.StatusQueued || status == coordpb.StatusRunning {
				continue
			}
			if err := r.endRun(progress, run, j); err != nil {
				return err
			}
			delete(outstanding, j.Name)
			ended++
		}

		if r.OnProgress != nil {
			r.OnProgress(progress.progress(jobs, outstanding))
		}
		if ended > 0 && r.Finished != nil {
			r.Finished(progress.done, progress.total)
		}

		if ended > 0 || len(outstanding) == 0 {
			continue // More runs may be ready.
		}

		if err := sleep.For(ctx, r.Poll); err != nil {
			return err
		}
	}

	if progress.failed > 0 {
		return fmt.Errorf("%d of %d runs have no result; the first: %s",
			progress.failed, progress.total, progress.firstFailure)
	}
	return nil
}

// endRun adds the result of a run whose job has ended, or counts the run as failed.
func (r *Runner) endRun(t *tally, run Run, j *coordpb.Job) error {
	if j.Status != coordpb.StatusFinished {
		t.failed++
		if t.firstFailure == "" {
			t.firstFailure = fmt.Sprintf("%s is %s: %s", run.Key(), j.Status, j.Reason)
		}
		r.Logger.Error("run without a result", "run", run.Key(), "status", j.Status, "reason", j.Reason)
		return nil
	}

	result, err := resultOf(run, j)
	if err != nil {
		return fmt.Errorf("run %s: %w", run.Key(), err)
	}
	if err := r.Results.Add(result); err != nil {
		return err
	}

	t.done++
	r.Logger.Info("run finished",
		"run", run.Key(),
		"score", math.Round(100*result.Headline())/100,
		"best_step", result.BestStep,
		"done", t.done,
		"of", t.total,
		"left", t.remaining())

	return nil
}

// remaining extrapolates the remaining time from the finished runs.
func (t *tally) remaining() time.Duration {
	perRun := float64(time.Since(t.started)) / float64(max(1, t.done-t.before))
	return time.Duration(perRun * float64(t.total-t.done)).Round(time.Second)
}

// progress computes the Progress for the given queue contents.
func (t *tally) progress(jobs []*coordpb.Job, outstanding map[string]Run) Progress {
	p := Progress{Done: t.done, Total: t.total}
	for _, j := range jobs {
		if run, ours := outstanding[j.Name]; ours && j.Status == coordpb.StatusRunning {
			p.Run = run.Key()
			p.Job = j
		}
	}

	if t.done > t.before {
		p.Left = t.remaining()
	} else if p.Job.GetSecondsLeft() > 0 { // Extrapolate from the first run.
		left := p.Job.SecondsLeft + float64(t.total-t.done-1)*(p.Job.Seconds+p.Job.SecondsLeft)
		p.Left = time.Duration(left * float64(time.Second))
	}

	return p
}

// submit queues a run and returns its job name. It reuses a queued, running or finished job, and
// otherwise takes the next attempt number.
func (r *Runner) submit(ctx context.Context, run Run) (string, error) {
	names := make([]string, maxAttempts)
	for i := range names {
		names[i] = r.Prefix + run.Key()
		if i > 0 {
			names[i] += fmt.Sprintf(".%d", i+1)
		}
	}

	jobs, err := r.Jobs.List(ctx, names)
	if err != nil {
		return "", err
	}
	if len(jobs) == maxAttempts {
		return "", fmt.Errorf("%d attempts failed, the last: %s", maxAttempts, jobs[maxAttempts-1].Reason)
	}

	attempt := len(jobs)
	if attempt > 0 {
		last := jobs[attempt-1].Status
		if last != coordpb.StatusFailed && last != coordpb.StatusCancelled {
			attempt--
		}
	}

	s, err := r.Grid.RunSettings(run)
	if err != nil {
		return "", err
	}
	return names[attempt], r.Jobs.Submit(ctx, names[attempt], s)
}

// resultOf reads a run's result out of its finished job.
func resultOf(run Run, j *coordpb.Job) (Result, error) {
	var spec job.Spec
	if err := json.Unmarshal(j.Spec, &spec); err != nil {
		return Result{}, fmt.Errorf("settings of job %s: %w", j.Id, err)
	}
	if j.Best == nil {
		return Result{}, fmt.Errorf("job %s has finished without an evaluation, want at least one", j.Id)
	}

	result := Result{
		Run:         run,
		Parameters:  int64(spec.Parameters),
		Score:       j.Best.Score,
		BestStep:    j.Best.Step,
		Steps:       j.Step,
		Budget:      j.TotalSteps,
		Seconds:     j.Seconds,
		JobID:       j.Id,
		StateDigest: j.StateDigest,
		Settings:    &spec,
	}

	if err := json.Unmarshal(j.Best.Metrics, &result.Metrics); err != nil {
		return Result{}, fmt.Errorf("metrics of job %s: %w", j.Id, err)
	}

	for _, e := range j.Evaluations {
		evaluation := Evaluation{Step: e.Step, Score: e.Score, Loss: e.Loss}
		if len(e.Probe) > 0 {
			evaluation.Probe = new(Probe)
			if err := json.Unmarshal(e.Probe, evaluation.Probe); err != nil {
				return Result{}, fmt.Errorf("rank probe of job %s at step %d: %w", j.Id, e.Step, err)
			}
		}
		result.Evaluations = append(result.Evaluations, evaluation)
	}

	return result, nil
}
