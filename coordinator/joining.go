package coordinator

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/clock"
)

// A replica that joins with empty directories must not treat its command as a new job. The job may be from
// a release with other defaults, or one that accepted what is now refused. The replica therefore receives
// the log first, and then continues the job like a replica that restarts.

// admissionPoll is how often a replica checks whether it has received the log.
const admissionPoll = 20 * time.Millisecond

// awaitAdmission waits while this replica expects the log of an existing cluster.
func (p *process) awaitAdmission(ctx context.Context) error {
	for p.node.IsJoining() {
		p.status.SetStage("waiting for the log of the other replicas")
		if err := clock.Sleep(ctx, admissionPoll); err != nil {
			return err
		}
	}
	return nil
}

// adoptRun takes the settings of the log's job from another replica, if the output directory lacks them.
// The log has only the spec that they load as, which this replica's files must then reproduce. If no replica
// answers, the command's own settings get that chance.
func (p *process) adoptRun(ctx context.Context) {
	status := p.node.Status()
	describesJob := func(r *run.Run) bool {
		return r != nil && ids.OriginalID(r.JobID) == ids.OriginalID(status.JobID) && r.CheckFormat() == nil
	}
	if p.node.Alone() || !status.Started || describesJob(p.previous) {
		return
	}

	for file := range p.peerFiles(ctx, "job.json") {
		data, _ := io.ReadAll(io.LimitReader(file, coordpb.MaxMessage)) // A part does not parse.
		other, _ := run.Parse(data)
		if !describesJob(other) {
			continue
		}

		// The rest describes the other replica's outputs.
		p.previous = &run.Run{
			JobID: other.JobID, Version: other.Version, Choices: other.Choices, PossibleChoices: other.PossibleChoices,
			Settings: other.Settings, Spec: other.Spec, Step: int64(status.Step),
		}
		p.adopted = true
		p.useOwnPaths()
		return
	}
}

// useOwnPaths replaces the other replica's paths in the adopted settings. They would apply if the command
// cannot be resolved.
func (p *process) useOwnPaths() {
	s := p.previous.Settings
	paths := map[string]*string{
		"model": &s.Model, "tokenizer": &s.Tokenizer, "data": &s.Data, "val-data": &s.ValData, "init": &s.Init,
	}
	for name, path := range paths {
		own := p.cfg.Choices[name]
		info, err := os.Stat(own)
		switch {
		case err != nil || *path == "": // It may be a name on the hub.
		case name == "data" && !info.IsDir():
			*path = filepath.Dir(own) // The task config names the file.
		default:
			*path = own
		}
	}
}

// previousHasSteps reports whether the run that this start may continue has committed a step.
func (p *process) previousHasSteps() bool {
	if p.adopted {
		return p.previous.Step > 0
	}
	return p.previous.HasSteps(p.cfg.Out)
}
