package infercmd

import (
	"context"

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
		wanted := &coordpb.GetPrompt{Step: int64(outputs.BestStep), Known: known}
		return coordpb.NewPromptsClient(c).Get(ctx, wanted)
	}
	known := int64(0)
	if last.job != "" {
		known = last.step + 1
	}
	answer, err := get(known)
	if err == nil && len(answer.Parameters) == 0 {
		if answer.JobId == last.job {
			return last, nil
		}
		answer, err = get(0) // another job at the same step
	}
	if err != nil {
		return last, err
	}
	p, spec, _, err := coordinator.TrainedPrompt(answer)
	if err != nil {
		return last, err
	}
	next := followed{job: answer.JobId, name: answer.Name, step: answer.Step}
	if next.name == next.job { // a job that came by no queue has no name
		next.name = spec.Task
	}
	return next, library.Set(next.name, "job "+answer.Name, p)
}
