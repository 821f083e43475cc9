package outputs

import (
	"bufio"
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/blobsync"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fsutil"
)

// writer writes one job's files. The recorder's goroutine uses it.
type writer struct {
	dir         string
	job         *job.Job
	blobs       *blobsync.Sync // for states that are blobs
	logExamples bool
	metrics     *os.File // metrics.jsonl
	size        int64    // of metrics.jsonl, up to its last whole line
	last        ids.Step // the step of that line; 0 if there is none
	promptStep  ids.Step // of prompt.safetensors; -1 until this process has written it
	trackers    *trackers
}

// openWriter takes over the options' directory for the job that the log calls jobID, and cuts
// metrics.jsonl back to what the log has committed: it removes a torn last line, and the lines of
// later steps. The caller adds the lines after w.last.
func openWriter(o *Options, j *job.Job, jobID string, committed ids.Step) (w *writer, err error) {
	dir := o.Dir
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("output directory: %w", err)
	}
	path := filepath.Join(dir, "metrics.jsonl")
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o644)
	if err != nil {
		return nil, fmt.Errorf("output directory: %w", err)
	}
	w = &writer{dir: dir, job: j, blobs: o.Blobs, logExamples: o.LogExamples, metrics: f, promptStep: -1}
	defer func() {
		if err != nil {
			f.Close()
		}
	}()
	if err := lock(f); err != nil {
		return nil, fmt.Errorf("output directory %s: %w", dir, err)
	}
	if err := takeOver(dir, jobID, o.Overwrite, f); err != nil {
		return nil, err
	}

	if w.trackers, err = openTrackers(dir, j.Spec); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			w.trackers.close()
		}
	}()
	if err := w.readLines(committed); err != nil {
		return nil, err
	}
	if again, err := w.trackers.forget(int64(w.last)); err != nil {
		return nil, err
	} else if again {
		if err := w.readLines(committed); err != nil {
			return nil, err
		}
	}
	if err := f.Truncate(w.size); err != nil {
		return nil, fmt.Errorf("truncate %s: %w", path, err)
	}
	return w, nil
}

// readLines finds the lines of metrics.jsonl to keep: whole ones, of steps that grow and are
// committed.
func (w *writer) readLines(committed ids.Step) error {
	w.last, w.size = 0, 0
	if _, err := w.metrics.Seek(0, io.SeekStart); err != nil {
		return fmt.Errorf("read %s: %w", w.metrics.Name(), err)
	}
	r := bufio.NewReader(w.metrics)
	for {
		line, err := r.ReadBytes('\n')
		if err != nil && !errors.Is(err, io.EOF) {
			return fmt.Errorf("read %s: %w", w.metrics.Name(), err)
		}
		var l StepLine
		if err != nil || json.Unmarshal(line, &l) != nil {
			return nil
		}
		if ids.Step(l.Step) > committed || ids.Step(l.Step) <= w.last {
			return nil
		}
		w.last = ids.Step(l.Step)
		w.size += int64(len(line))
		if err := w.trackers.step(l); err != nil {
			return err
		}
	}
}

// sync puts the files that grow with each step on disk. All others are synced as they are written.
func (w *writer) sync() error { return errors.Join(w.metrics.Sync(), w.trackers.events.Sync()) }

func (w *writer) close() error { return errors.Join(w.metrics.Close(), w.trackers.close()) }

// writeStep appends a committed step's line to metrics.jsonl.
func (w *writer) writeStep(r fsm.StepRecord, p *job.StepPlan) error {
	l := StepLine{
		Step:         int64(r.Step),
		Epoch:        p.Epoch,
		Loss:         r.Loss(),
		LR:           r.LearningRate,
		GradNorm:     r.GradNorm,
		TokensPerSec: tokensPerSecond(r, p),
		Seconds:      r.Seconds,
		Generation:   uint64(r.Generation),
		Workers:      r.Workers,
		StateDigest:  r.StateDigest.String(),
	}
	if w.logExamples {
		l.Examples = p.IDs()
	}
	line, err := json.Marshal(l)
	if err != nil {
		return fmt.Errorf("metrics of step %d: %w", r.Step, err)
	}
	line = append(line, '\n')
	if _, err := w.metrics.WriteAt(line, w.size); err != nil {
		return errors.Join(fmt.Errorf("write metrics of step %d: %w", r.Step, err), w.metrics.Truncate(w.size))
	}
	w.size += int64(len(line))
	w.last = r.Step
	return w.trackers.step(l)
}

// tokensPerSecond is a committed step's speed in source and target tokens, the prompt's not
// counted.
func tokensPerSecond(r fsm.StepRecord, p *job.StepPlan) float64 {
	return float64(p.Tokens) / max(r.Seconds, 1e-9)
}

// writeEvaluations rewrites eval.jsonl.
func (w *writer) writeEvaluations(all []fsm.Evaluation) error {
	var buf bytes.Buffer
	for i, e := range all {
		l := EvalLine{
			Step:     int64(e.Step),
			Split:    e.Split,
			Examples: e.Examples,
			Loss:     e.Loss,
			Score:    e.Score,
			Metrics:  e.Metrics,
			Seconds:  e.Seconds,
			Probe:    e.Probe,
		}
		if w.job.Spec.Patience > 0 {
			l.Stale = fsm.Stale(all[:i+1])
		}
		line, err := json.Marshal(l)
		if err != nil {
			return fmt.Errorf("evaluation of step %d: %w", e.Step, err)
		}
		buf.Write(append(line, '\n'))
	}
	if err := fsutil.WriteFileAtomic(filepath.Join(w.dir, "eval.jsonl"), buf.Bytes()); err != nil {
		return err
	}
	return w.trackers.evaluate(all)
}

// writeJobFile writes job.json, and trainer_state.json up to the same step. A job that still runs
// is stopped for whoever reads the file after this process.
func (w *writer) writeJobFile(m *fsm.Machine, version string, flags map[string]string, stopping bool) error {
	if err := w.trackers.writeState(); err != nil {
		return err
	}
	f := JobFile{
		JobID:         m.JobID(),
		Version:       version,
		Settings:      w.job.Spec,
		Status:        string(m.Status()),
		Finished:      m.Finished(),
		StoppedEarly:  m.StoppedEarly(),
		Step:          int64(m.Step()),
		StateDigest:   m.StateDigest().String(),
		HistoryDigest: m.History().String(),
		Flags:         flags,
	}
	best, _ := resultsOf(m)
	if w.promptStep >= 0 && w.promptStep != best.step { // the best is not here yet
		best = result{step: w.promptStep}
	}
	f.PromptStep = int64(best.step)
	if best.evaluation != nil {
		f.BestScore = best.evaluation.Score
	}
	if stopping && !m.Over() {
		f.Status = Stopped
	}
	if e := m.Failure(); e != nil {
		f.Failure = fmt.Sprintf("step %d: %s", e.Step, e.Reason)
	}
	data, err := json.MarshalIndent(f, "", "  ")
	if err != nil {
		return fmt.Errorf("job.json: %w", err)
	}
	return fsutil.WriteFileAtomic(filepath.Join(w.dir, "job.json"), append(data, '\n'))
}
