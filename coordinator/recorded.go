package coordinator

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fault"
)

// A scheduler repeats a job's command after every preemption, and so also after an upgrade of dpt. The
// new version may resolve the same command to other settings, because a default has changed. That job
// would be refused or, with Config.Overwrite, would replace the run. A repeated command therefore uses
// the settings that job.json records.

// errFilesChanged reports that a run's recorded settings no longer load as its job.
var errFilesChanged = errors.New("the model, the data or the task has changed since the run started")

// keepsRun reports whether this start must continue the job in m instead of starting over, provided
// that it loads the same job.
func (p *process) keepsRun(m *fsm.Machine) bool {
	cfg := p.cfg
	switch {
	case cfg.Replication != nil:
		return true // A replicated log is never replaced.
	case m.Step() == 0:
		return false
	case cfg.Overwrite:
		return p.repeatsJobFlags() && (cfg.Stay || !m.Over())
	}
	return true
}

// repeatsJobFlags reports whether the run in the output directory was started with this start's job flags.
// With Config.Overwrite, another length asks for a new job.
func (p *process) repeatsJobFlags() bool {
	return p.cfg.Command.repeats(p.previous, !p.cfg.Overwrite)
}

// recordedSettings returns the settings with which the run in the output directory continues. It returns
// resolved and false if this start does not repeat that run's command, or has resolved the same settings.
func (p *process) recordedSettings(resolved job.Settings) (_ job.Settings, differ bool) {
	if !p.repeatsJobFlags() || p.previous.Request == nil || p.previous.Request.CheckFormat() != nil {
		return resolved, false
	}

	recorded := p.previous.Request.WithFilesOf(resolved)
	if p.cfg.Command["model"] != "" {
		recorded.Model = resolved.Model
	}
	if p.cfg.Command.choosesLength() {
		recorded = recorded.WithLengthOf(resolved)
	}

	recordedJSON, _ := json.Marshal(recorded) // Valid settings can be encoded.
	resolvedJSON, _ := json.Marshal(resolved)
	return recorded, !slices.Equal(recordedJSON, resolvedJSON)
}

// readRecorded loads the run in the output directory with its recorded settings. It returns
// errFilesChanged if the result is another job, whose defaults must then be resolved for its own files.
func (p *process) readRecorded(ctx context.Context, view logView, s job.Settings) (*loadedJob, error) {
	stored := p.previous.Settings.Canonical()
	loaded, err := p.readFiles(ctx, view, s, stored)
	if errors.As(err, new(*LoadError)) && fault.IsPermanent(err) {
		return nil, fmt.Errorf("%w: %w", errFilesChanged, err)
	}
	if err != nil {
		return nil, err
	}

	if !p.cfg.Overwrite && job.CheckResume(stored, loaded.job.Spec) == nil {
		return loaded, nil // The job may have another length, which [decide] accepts or refuses.
	}
	diff, err := job.DiffSpec(stored, loaded.job.Spec)
	if err != nil {
		return nil, err
	}
	if diff != "" {
		return nil, fmt.Errorf("%w: %s", errFilesChanged, diff)
	}
	return loaded, nil
}
