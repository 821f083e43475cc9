package outputs

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/dptune/dpt/coordinator/blobs"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/objective"
)

// blobPoll is the polling interval while waiting for a finished job's blob.
const blobPoll = 50 * time.Millisecond

// result is a trainer state to export.
type result struct {
	step       ids.Step
	state      []byte          // Nil if the state is a blob.
	blob       ids.Blob        // The zero value if the state is inline.
	evaluation *fsm.Evaluation // Nil if the state was not evaluated.
}

// resultsOf returns the state with the best evaluation, or the last state if there is none, and the
// last state.
func resultsOf(m *fsm.Machine) (best, last result) {
	last = result{step: m.Step(), state: m.State(), blob: m.Blob()}
	best = last
	if b := m.Best(); b != nil {
		best = result{step: b.Step, state: b.State, blob: b.Blob}
		for _, e := range m.Evaluations() {
			if e.Step == b.Step {
				best.evaluation = &e
			}
		}
	}
	return best, last
}

// refreshAdapter writes the best adapter so far and job.json, if they are out of date. Without
// evaluations, it writes the latest adapter when the recorder starts and stops. Missing blobs are
// retried on the next call. Fine-tuned models are large and are written only at the end.
func (r *recorder) refreshAdapter() error {
	var best result
	if !r.view(func(m *fsm.Machine) { best, _ = resultsOf(m) }) {
		return errCompacted
	}
	due := best.evaluation != nil || r.writer.adapterStep < 0 || r.stopping
	if r.job.Spec.FineTunes() || !due || best.step == r.writer.adapterStep || !r.opts.Blobs.Has(best.blob) {
		return nil
	}
	err := r.writer.writeAdapter(best)
	if errors.Is(err, blobs.ErrCorrupt) || errors.Is(err, blobs.ErrMissing) {
		r.opts.Logger.Warn("best adapter not written yet", "step", best.step, "reason", err)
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
		if !r.view(func(m *fsm.Machine) { best, last = resultsOf(m) }) {
			return errCompacted
		}
		if !r.opts.Blobs.Has(best.blob) || !r.opts.Blobs.Has(last.blob) {
			select {
			case <-time.After(blobPoll):
				continue
			case <-ctx.Done():
				return context.Cause(ctx)
			}
		}
		err := r.writer.writeResults(best, last)
		if !errors.Is(err, blobs.ErrCorrupt) && !errors.Is(err, blobs.ErrMissing) {
			return err
		}
		r.opts.Logger.Error("results not written yet", "reason", err)
	}
}

// writeResults writes the best and final parameters from local states.
func (w *writer) writeResults(best, last result) error {
	if w.job.Spec.FineTunes() {
		if err := w.writeModel("model", best); err != nil {
			return err
		}
		return w.writeModel("final", last)
	}

	final, err := w.adapter(last)
	if err != nil {
		return err
	}
	if err := adapter.Write(filepath.Join(w.dir, "final.safetensors"), final); err != nil {
		return err
	}
	return w.writeAdapter(best)
}

// writeAdapter writes adapter.safetensors and its PEFT directory.
func (w *writer) writeAdapter(best result) error {
	p, err := w.adapter(best)
	if err != nil {
		return err
	}
	if err := adapter.Write(filepath.Join(w.dir, adapter.FileName), p); err != nil {
		return err
	}
	// A resumed run of version 0.1.0 must not keep an outdated adapter under the former name.
	if err := os.Remove(filepath.Join(w.dir, adapter.LegacyFileName)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	facts, err := about(w.job.Spec, best.evaluation)
	if err != nil {
		return err
	}
	base := hub.NameOf(w.job.Spec.Model)
	err = adapter.ExportPEFT(filepath.Join(w.dir, "adapter"), p, base, w.job.Model.Base, facts...)
	if err != nil {
		return err
	}
	w.adapterStep = best.step
	return nil
}

// about returns the training facts for an adapter's model card. evaluation may be nil.
func about(spec job.Spec, evaluation *fsm.Evaluation) ([]adapter.Fact, error) {
	facts := []adapter.Fact{
		{Name: "training data", Value: fmt.Sprintf("%d examples, SHA-256 %s", spec.TrainExamples, spec.TrainDigest)},
		{Name: "training", Value: fmt.Sprintf("batches of %d, learning rate %v, at most %d source tokens",
			spec.BatchSize, spec.LR, spec.MaxSourceLength)},
	}
	if evaluation == nil {
		return facts, nil
	}
	metrics, err := metricsOf(*evaluation)
	if err != nil {
		return nil, err
	}
	return append(facts, adapter.Fact{
		Name:  "evaluation",
		Value: fmt.Sprintf("%v, on the %d examples of %s", metrics, evaluation.Examples, evaluation.Split),
	}), nil
}

// adapter reads the adapter out of a trainer state.
func (w *writer) adapter(r result) (adapter.File, error) {
	params, err := w.blobs.Params(r.state, r.blob, w.job.Spec.Parameters)
	if err != nil {
		return adapter.File{}, err
	}
	metadata, err := metadataOf(w.job.Spec, r.step)
	if err != nil {
		return adapter.File{}, err
	}
	return w.job.Adapter.File(params, metadata)
}

// metadataOf describes how to run inference with the result of a job.
func metadataOf(spec job.Spec, step ids.Step) (map[string]string, error) {
	tasks, err := spec.Tasks()
	if err != nil {
		return nil, err
	}
	metadata := dataset.DescribeTasks(tasks, dataset.Template(spec.Template))
	metadata["truncation"] = "longest field"
	if tasks[0].TruncatesEnd(dataset.Template(spec.Template)) {
		metadata["truncation"] = "end"
	}
	metadata["decoding"] = string(objective.Select(tasks[0], spec.Head != nil))
	metadata["method"] = spec.Method
	metadata["model_digest"] = spec.ModelDigest
	if spec.Model != "" {
		metadata["base_model"] = hub.NameOf(spec.Model)
	}
	metadata["max_source_length"] = fmt.Sprint(spec.MaxSourceLength)
	metadata["max_target_length"] = fmt.Sprint(spec.MaxTargetLength)
	metadata["step"] = fmt.Sprint(step)
	metadata["seed"] = fmt.Sprint(spec.Seed)
	return metadata, nil
}

// writeModel writes a fine-tuned model as a directory that Transformers loads, with the tokenizer's
// files.
func (w *writer) writeModel(name string, r result) error {
	params, err := w.blobs.Params(r.state, r.blob, w.job.Spec.Parameters)
	if err != nil {
		return err
	}
	var tensors []checkpoint.Tensor
	for _, p := range w.job.Layout {
		tensors = append(tensors, checkpoint.F32(p.Name, p.Shape, params[p.Offset:p.Offset+p.Size()]))
	}
	dir := filepath.Join(w.dir, name)
	if err := checkpoint.WriteModel(dir, w.job.ModelConfig, tensors, w.job.ExportedFiles); err != nil {
		return err
	}
	metadata, err := metadataOf(w.job.Spec, r.step)
	if err != nil {
		return err
	}
	m, err := checkpoint.OpenModel(dir)
	if err != nil {
		return err
	}
	defer m.Close()
	digest, err := model.Digest(m)
	if err != nil {
		return err
	}
	metadata["model_digest"] = fmt.Sprintf("%x", digest)
	return adapter.WriteFineTuned(dir, w.job.Spec.Dim, metadata)
}
