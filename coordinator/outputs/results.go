package outputs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/blobs"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/clock"
	"github.com/dptune/dpt/internal/fault"
)

// blobPoll is the polling interval while waiting for a finished job's blob.
const blobPoll = 50 * time.Millisecond

// result is a trainer state to export.
type result struct {
	step       ids.Step
	state      []byte          // Nil if the state is a blob.
	blob       ids.Blob        // The zero value if the state is inline.
	evaluation *fsm.Evaluation // Nil if the state was not evaluated.
	scores     scores          // Those of the whole job.
	interim    bool            // Whether the job is still running.
}

// resultsOf returns the state with the best evaluation, or the last state if there is none, and the
// last state.
func resultsOf(m *fsm.Machine) (best, last result) {
	all := scores{evaluations: slices.Clone(m.Evaluations()), majority: m.Baselines().Majority, untuned: m.Untuned()}
	last = result{step: m.Step(), state: m.State(), blob: m.Blob(), scores: all}
	best = last
	if b := m.Best(); b != nil {
		best = result{step: b.Step, state: b.State, blob: b.Blob, evaluation: all.at(b.Step), scores: all}
	}
	return best, last
}

// refreshAdapter writes the best adapter so far and job.json, if they are out of date. Without
// evaluations, it writes the latest adapter when the recorder starts and stops. Missing blobs are
// retried on the next call. Fine-tuned models are large and are written only at the end.
func (r *recorder) refreshAdapter(running bool) error {
	var best result
	found := r.view(func(m *fsm.Machine) { best, _ = resultsOf(m) })
	best.interim = running
	if !found {
		return ErrSuperseded
	}

	due := best.evaluation != nil || r.writer.adapterStep < 0 || r.stopped != nil
	upToDate := best.step == r.writer.adapterStep && (best.interim || !r.writer.interim)
	if r.job.Spec.FineTunes() || !due || upToDate || !r.opts.Blobs.Has(best.blob) {
		return nil
	}

	err := r.replaceResults(func() error { return r.export(best, false) })
	if errors.Is(err, blobs.ErrCorrupt) || errors.Is(err, blobs.ErrMissing) {
		r.opts.Logger.Warn("best adapter not written yet", "step", best.step, "reason", err)
		return nil
	}
	if _, diverged := errors.AsType[*fault.NumericError](err); diverged {
		// Finite factors can have a product that overflows. The next step then fails the job and says why,
		// whereas an error here would stop every restart before that.
		r.opts.Logger.Warn("adapter not written, because training has diverged", "step", best.step, "reason", err)
		return nil
	}
	if err != nil {
		return err
	}

	return r.writeJobFile()
}

// writeResults writes the best and final parameters, waiting for their blobs if necessary.
func (r *recorder) writeResults(ctx context.Context) error {
	for {
		var best, last result
		found := r.view(func(m *fsm.Machine) { best, last = resultsOf(m) })
		if !found {
			return ErrSuperseded
		}

		if !r.opts.Blobs.Has(best.blob) || !r.opts.Blobs.Has(last.blob) {
			if err := clock.Sleep(ctx, blobPoll); err != nil {
				return err
			}
			continue
		}

		err := r.replaceResults(func() error {
			if err := r.export(last, true); err != nil {
				return err
			}
			return r.export(best, false)
		})
		if _, diverged := errors.AsType[*fault.NumericError](err); diverged {
			// No step follows that could fail the job, and a restart would find the same parameters.
			return fault.Permanent(fmt.Errorf("%w; %s", err, fault.DivergedRemedy))
		}
		if !errors.Is(err, blobs.ErrCorrupt) && !errors.Is(err, blobs.ErrMissing) {
			return err
		}
		r.opts.Logger.Error("results not written yet", "reason", err)
	}
}

// replaceResults renames the results that the user has edited aside, calls write, and seals them.
func (r *recorder) replaceResults(write func() error) error {
	if err := r.writer.files.Reserve(r.job.Results...); err != nil {
		return err
	}
	err := write()
	return cmp.Or(err, r.writer.files.Seal(r.job.Results...))
}

// export writes a local state as the job's best or final result.
func (r *recorder) export(from result, final bool) error {
	e := job.Export{Dir: r.opts.Dir, Step: from.step, Final: final, Interim: from.interim}
	var errParams, err error
	e.Params, errParams = r.opts.Blobs.Params(from.state, from.blob, r.job.Spec.Parameters)
	e.Facts, err = from.scores.facts(r.job.Spec, r.job.EvalOverlap, from.step)
	err = cmp.Or(errParams, err)
	if err == nil {
		err = r.job.Export(e)
	}
	if err == nil && !final {
		r.writer.adapterStep = from.step
		r.writer.interim = from.interim
	}

	return err
}
