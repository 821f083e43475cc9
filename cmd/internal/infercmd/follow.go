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

// followed is the prompt that dpt serve has from a coordinator.
type followed struct {
	job  string // its id
	name string // under which the prompt is served
	step int64
}

// followJob serves the best prompt of the coordinator's current job, unless it is the last one.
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
		resp, err = get(0) // another job at the same step
	}
	if err != nil {
		return last, err
	}
	p, spec, _, err := coordinator.TrainedPrompt(resp)
	if err != nil {
		return last, err
	}
	next := followed{job: resp.JobId, name: resp.Name, step: resp.Step}
	if next.name == next.job { // a job that came by no queue has no name
		next.name = spec.Task
	}
	return next, library.Set(next.name, "job "+resp.Name, p)
}

// followInterval is the time between two questions for a new best prompt.
const followInterval = 2 * time.Second

// followJobs serves the best prompt so far of the coordinator's current job until ctx ends. A
// prompt stays when the job ends, and when the coordinator does not answer.
func (f *serveFlags) followJobs(ctx context.Context, library *httpapi.Library, logger *slog.Logger) {
	var last followed
	failed := ""
	for {
		next, err := f.followJob(ctx, library, last)
		switch {
		case ctx.Err() != nil:
			return
		case err != nil && err.Error() != failed:
			logger.Warn("no newer prompt from the coordinator", "coordinators", f.follow, "reason", err)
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
