package coordinator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"path/filepath"
	"strings"
	"time"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/model/hub"
)

// PinnedModel returns NAME@COMMIT if the standalone job in the state directory was started on the
// hub model that Settings.Model names, even if it has moved. Otherwise it returns Settings.Model.
func (c *Config) PinnedModel() string {
	model := c.Settings.Model
	if !hub.IsName(model) {
		return model
	}

	f, _ := outputs.ReadJobFile(c.Out)
	flagChanged := f != nil && cmp.Or(f.Flags["model"], model) != model
	if flagChanged && strings.Contains(model, "@") {
		return model // The user has selected another revision.
	}

	stateDir := cmp.Or(c.StateDir, filepath.Join(c.Out, "state"))
	log, err := replica.OpenStopped(stateDir, slog.New(slog.DiscardHandler))
	if err != nil {
		return model // Run reports an unreadable log.
	}
	defer log.Close()

	if c.Overwrite && log.Machine.Over() {
		return model
	}
	return job.PinModel(model, log.Machine.Spec())
}

// committedSpec returns the spec of a running job or of a queued job's checkpoint, or nil.
func (p *process) committedSpec(id string) (spec []byte) {
	p.node.View(func(m *fsm.Machine) {
		if m.JobID() == id {
			spec = m.Spec()
		}
		for _, q := range m.Queue() {
			if q.ID == id && q.Checkpoint() != nil {
				spec = q.Checkpoint().Spec()
			}
		}
	})
	return spec
}

// startOver deletes the log of a standalone job that has ended or differs from j. An interrupted
// run of j is kept, so that repeating a command never loses its progress.
func startOver(cfg *Config, j *job.Handle) error {
	log, err := replica.OpenStopped(cfg.StateDir, cfg.Logger)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case errors.Is(err, replica.ErrLocked):
		return err
	case err != nil:
		return fmt.Errorf("%w; an unreadable log is not overwritten, so delete it or use another state directory", err)
	}

	defer log.Close()
	m := log.Machine
	if string(m.Request().Request) != outputs.StandaloneRequest {
		return nil
	}

	diff, err := job.DiffSpec(m.Spec(), j.Spec)
	if err == nil && diff == "" && !m.Over() {
		return nil
	}

	cfg.Logger.Info("discarding the previous job", "step", m.Step(), "state_dir", cfg.StateDir)
	return log.Discard()
}

// resume restarts the standalone job from its committed state, before any worker or client can see
// that it had ended. It leaves a running or finished job alone unless the settings extend it.
func (p *process) resume(ctx context.Context) error {
	node := p.node
	j := p.standalone.job
	for !node.IsLeader() {
		select {
		case <-time.After(10 * time.Millisecond):
		case err := <-node.Broken():
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}

	if err := cmp.Or(node.Barrier(), outputs.CheckMode(node, false, p.cfg.StateDir)); err != nil {
		return err
	}

	var m fsm.Machine
	node.View(func(current *fsm.Machine) { m = *current })
	if !m.Started() {
		return nil
	}
	if err := job.CheckResume(m.Spec(), j.Spec); err != nil {
		return &LoadError{err}
	}

	var entries []*fsmpb.Entry
	if len(m.Queue()) == 0 { // Otherwise an interrupted attempt has queued the job already.
		sameLength := int64(m.TotalSteps()) == j.Spec.Steps
		if sameLength && (m.Finished() || !m.Over()) {
			return nil
		}
		if !m.Over() {
			entries = append(entries, entry.JobCancelled(m.JobID(), ""))
		}
		entries = append(entries, entry.JobResumed(m.JobID(), m.Request().Request))
	}

	start, err := entry.JobStarted(ids.ResumedID(m.JobID()), j, p.cfg.Storage.inline())
	if err != nil {
		return err
	}

	for _, e := range append(entries, start) {
		if err := node.Propose(e).Wait(); err != nil {
			return err
		}
	}
	return nil
}
