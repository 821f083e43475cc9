package infercmd

import (
	"context"
	"log/slog"
	"time"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/model/serving/httpapi"
)

// followed identifies the last prompt fetched from a coordinator.
type followed struct {
	job  string // job ID
	name string // name in the library
	step int64
}

// followJob loads the best prompt of the coordinator's current job if it differs from last.
func (f *serveFlags) followJob(ctx context.Context, library *httpapi.Library, last followed) (followed, error) {
	c, err := f.Client(client.Config{})
	if err != nil {
		return last, err
	}
	get := func(known int64) (*coordpb.JobPrompt, error) {
		req := &coordpb.GetPrompt{Step: int64(outputs.BestStep), Known: known}
		return coordpb.NewPromptsClient(c).Get(ctx, req)
	}
	known := int64(0)
	if last.job != "" {
		known = last.step + 1
	}
	resp, err := get(known)
	if err == nil && len(resp.Parameters) == 0 {
		if resp.JobId == last.job {
			return last, nil
		}
		resp, err = get(0) // A different job is at the same step.
	}
	if err != nil {
		return last, err
	}
	p, spec, _, err := coordinator.TrainedPrompt(resp)
	if err != nil {
		return last, err
	}
	next := followed{job: resp.JobId, name: resp.Name, step: resp.Step}
	if next.name == next.job { // Unnamed jobs are served under their task name.
		next.name = spec.Task
	}
	return next, library.Set(next.name, "job "+resp.Name, p)
}

// followInterval is the polling interval for --follow.
const followInterval = 2 * time.Second

// followJobs polls the coordinator until ctx is done. Loaded prompts remain available if the job
// ends or the coordinator is unreachable.
func (f *serveFlags) followJobs(ctx context.Context, library *httpapi.Library, logger *slog.Logger) {
	var last followed
	failed := ""
	for {
		next, err := f.followJob(ctx, library, last)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && err.Error() != failed:
			logger.Warn("cannot fetch the latest prompt from the coordinator", "coordinators", f.follow, "reason", err)
		case err == nil && next != last:
			logger.Info("prompt loaded", "prompt", next.name, "from", f.follow, "step", next.step)
		}
		failed = ""
		if err != nil {
			failed = err.Error()
		} else {
			last = next
		}
		select {
		case <-time.After(followInterval):
		case <-ctx.Done():
			return
		}
	}
}
