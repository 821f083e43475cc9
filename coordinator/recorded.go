package coordinator

import (
	"context"
	"errors"
	"fmt"

	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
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
		return p.repeatsRun() && (cfg.Stay || !m.Over())
	}
	return true
}

// repeatsRun reports whether this start repeats the request of the run in the output directory. With
// Config.Overwrite, another length asks for a new job.
func (p *process) repeatsRun() bool {
	cfg := p.cfg
	if cfg.Choices == nil { // After an upgrade, other settings do not show that a Go program wants another job.
		return p.previous.Upgraded(cfg.Version)
	}
	difference := p.previous.Compare(cfg.Choices)
	return difference <= run.Moved || difference == run.OtherLength && !cfg.Overwrite
}

func (p *process) mayStartOver() bool { return p.cfg.Overwrite && p.cfg.Replication == nil }

// continueRun loads the run in the output directory for a repeated request, which has resolved to the
// given settings. It returns nil if those settings apply instead.
func (p *process) continueRun(ctx context.Context, view logView, resolved job.Settings) (*loadedJob, error) {
	cfg := p.cfg
	recorded := p.previous.SettingsFor(cfg.Choices, resolved)
	upgraded := p.previous.Upgraded(cfg.Version) && p.previousHasSteps()
	if recorded.SameJob(resolved) && !upgraded && !p.mayStartOver() {
		return nil, nil
	}

	loaded, err := p.readRecorded(ctx, view, recorded)
	switch {
	case err == nil:
		if !recorded.SameJob(resolved) {
			cfg.Logger.Info("the run keeps its recorded settings, although a new run would have other defaults")
		}
		return loaded, nil
	case !errors.Is(err, errFilesChanged):
		return nil, err
	case upgraded && !p.adopted:
		return nil, &LoadError{p.previous.Refuse(cfg.Out, err)}
	case p.mayStartOver():
		cfg.Logger.Info("the run does not continue", "reason", err)
	default:
		cfg.Logger.Warn("the run's recorded settings do not apply", "reason", err)
	}
	return nil, nil
}

// MayContinueUnresolved reports whether the previous run, which may be nil, can continue although Resolve
// fails. This release may refuse a request that the run's own accepted.
func (c *Config) MayContinueUnresolved(previous *run.Run) bool {
	return previous.Upgraded(c.Version) && previous.Compare(c.Choices) <= run.Moved
}

// readUnresolved loads the run in the output directory as it was recorded. If that is no longer its job,
// the error of Config.Resolve is the better explanation.
func (p *process) readUnresolved(ctx context.Context, view logView, resolveErr error) (*loadedJob, error) {
	loaded, err := p.readRecorded(ctx, view, *p.previous.Settings)
	if err != nil && p.adopted { // This machine has never had the job, so its files are as likely to be the cause.
		return nil, fmt.Errorf("%w; the job's recorded settings do not load either: %v", resolveErr, err)
	}
	if err != nil && !errors.Is(err, run.ErrUpgraded) {
		return nil, resolveErr
	}
	if err == nil {
		p.cfg.Logger.Warn("the run continues with its recorded settings and files, but a new run would be refused",
			"reason", resolveErr)
	}
	return loaded, err
}

// record returns the part of job.json that is not in the log.
func (p *process) record(loaded *loadedJob) run.Run {
	r := run.Run{Version: p.cfg.Version, Choices: p.cfg.Choices, Settings: &loaded.settings, Flags: p.cfg.Flags}
	if loaded.continued {
		r.PossibleChoices = p.previous.PossibleChoices
	}
	return r
}

// readRecorded loads the run in the output directory with its recorded settings. It returns
// errFilesChanged if the result is another job, whose defaults must then be resolved for its own files.
func (p *process) readRecorded(ctx context.Context, view logView, s job.Settings) (*loadedJob, error) {
	if err := run.CheckReading(s); err != nil {
		return nil, &LoadError{p.previous.Refuse(p.cfg.Out, err)}
	}

	stored := p.previous.Spec.Canonical()
	loaded, err := p.readFiles(ctx, view, s, stored, p.previousHasSteps())
	if errors.As(err, new(*LoadError)) && fault.IsPermanent(err) {
		return nil, fmt.Errorf("%w: %w", errFilesChanged, err)
	}
	if err != nil {
		return nil, err
	}
	loaded.continued = true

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
