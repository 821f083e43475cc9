package coordinator

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
)

// standaloneJob is the job in Config.Settings, which runs as a queue of one. Every replica loads it
// from its own settings at startup. It implements [outputs.JobLoader].
type standaloneJob struct {
	job       *job.Handle
	newID     string // The ID to use if this replica is the one that queues the job.
	once      sync.Once
	loaded    atomic.Pointer[job.Handle] // Set once job has the ID under which it was queued.
	recording chan struct{}              // Closed once the recorder has verified the job and opened its files.
	ran       bool                       // The job had not ended when the recorder opened it.
}

func (s *standaloneJob) Load(_ context.Context, id, _ string, _ []byte) (*job.Handle, error) {
	s.once.Do(func() {
		s.job.ID = id
		s.loaded.Store(s.job)
	})
	return s.job, nil
}

func (s *standaloneJob) Loaded() *job.Handle { return s.loaded.Load() }

// submit queues and starts the job, unless an earlier leader has done so. It then waits for the
// recorder, so that mismatched settings or an unusable output directory stop this replica instead
// of permanently failing the job. An initial state larger than maxInlineBytes is stored as a blob.
func (s *standaloneJob) submit(ctx context.Context, n *replica.Node, maxInlineBytes int) error {
	if !n.Status().Started {
		var queue []fsm.Queued
		n.View(func(m *fsm.Machine) { queue = m.Queue() })
		id := s.newID
		if len(queue) > 0 {
			id = queue[0].ID
		} else {
			queued := entry.JobQueued(id, id, []byte(outputs.StandaloneRequest))
			if err := n.Propose(queued).Wait(); err != nil {
				return err
			}
		}

		start, err := entry.JobStarted(id, s.job, maxInlineBytes)
		if err != nil {
			return err
		}
		if err := n.Propose(start).Wait(); err != nil {
			return err
		}
	}
	select {
	case <-s.recording:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// onJobStarted is called by the recorder once for each running job that it opens.
func (p *process) onJobStarted(spec job.Spec, step ids.Step) {
	if f := p.cfg.Observer.JobStarted; f != nil {
		f(spec, step)
	}
	if s := p.standalone; s != nil {
		s.ran = true
		close(s.recording)
	}
}

// loadStandalone loads the job in Config.Settings. If ctx is canceled first, the loading continues
// in the background, because file reads cannot be interrupted.
func loadStandalone(ctx context.Context, cfg *Config) (*job.Handle, error) {
	previous, _ := outputs.ReadJobFile(cfg.Out) // The recorder reports an unreadable file.
	if previous != nil && previous.Request != nil && !cfg.Overwrite {
		if err := previous.Request.CheckFormat(); err != nil {
			return nil, &LoadError{fmt.Errorf("%s: %w", cfg.Out, err)}
		}
		cfg.Settings.Format = previous.Request.Format // A run keeps the format in which it started.
	}

	var j *job.Job
	loading := start(func() (err error) {
		j, err = job.Load(cfg.Settings, cfg.Logger)
		return err
	})

	select {
	case <-loading.done:
	case <-ctx.Done():
		return nil, &StoppedError{StateDir: cfg.StateDir, Cause: context.Cause(ctx)}
	}

	if loading.err != nil {
		return nil, &LoadError{loading.err}
	}
	return j.Handle(), nil
}
