package outputs

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"time"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
)

// trackers exports metrics as a TensorBoard event file and as the trainer_state.json of
// Transformers. Both are derived from metrics.jsonl and eval.jsonl.
type trackers struct {
	dir         string
	spec        job.Spec
	events      *eventFile
	every       int64      // Steps per history entry.
	history     []logEntry // The training entries of trainer_state.json.
	loss        float64    // The loss summed since the last entry.
	losses      int        // The number of steps in that sum.
	last        int64
	evaluations []fsm.Evaluation
}

// historyLength limits the entries in trainer_state.json, which is rewritten at each evaluation.
const historyLength = 1000

// The tags that every step and every evaluation have.
const (
	stepTag = "train/loss"
	evalTag = "eval/score"
)

// logEntry is an entry of trainer_state.json's log_history.
type logEntry map[string]any

func openTrackers(dir string, spec job.Spec) (*trackers, error) {
	events, err := openEventFile(filepath.Join(dir, "tensorboard"))
	if err != nil {
		return nil, err
	}
	stepsPerEntry := max(1, (spec.Steps+historyLength-1)/historyLength)
	return &trackers{dir: dir, spec: spec, events: events, every: stepsPerEntry}, nil
}

func (t *trackers) close() error { return t.events.Close() }

// resetIfAhead resets the trackers if the event file has steps beyond the committed one, which must
// come from another log. If it returns true, the caller must replay all lines.
func (t *trackers) resetIfAhead(committed int64) (bool, error) {
	if max(t.events.Last(stepTag), t.events.Last(evalTag)) <= committed {
		return false, nil
	}
	t.forgetSteps()
	return true, t.events.Reset()
}

// forgetSteps prepares for a replay of all lines. It keeps the event file.
func (t *trackers) forgetSteps() {
	t.history = nil
	t.loss = 0
	t.losses = 0
	t.last = 0
}

// step adds a line of metrics.jsonl. Events that an earlier process has written are not repeated.
func (t *trackers) step(l StepLine) error {
	step := int64(l.Step)
	t.last = step
	t.loss += l.Loss
	t.losses++

	if step%t.every == 0 || step == t.spec.Steps {
		t.history = append(t.history, logEntry{
			"epoch": t.spec.EpochsAt(l.Step), "step": step, "loss": t.loss / float64(t.losses),
			"learning_rate": l.LearningRate, "grad_norm": l.GradNorm,
		})
		t.loss = 0
		t.losses = 0
	}

	if step <= t.events.Last(stepTag) {
		return nil
	}

	return t.events.Add(step, time.Now(),
		Scalar{Tag: stepTag, Value: l.Loss},
		Scalar{Tag: "train/learning_rate", Value: l.LearningRate},
		Scalar{Tag: "train/grad_norm", Value: l.GradNorm},
		Scalar{Tag: "train/tokens_per_s", Value: l.TokensPerSecond},
		Scalar{Tag: "train/workers", Value: float64(l.Workers)},
		Scalar{Tag: "train/epoch", Value: t.spec.EpochsAt(l.Step)},
	)
}

// evaluate adds the evaluations that the event file lacks.
func (t *trackers) evaluate(all []fsm.Evaluation) error {
	t.evaluations = all
	for _, e := range all {
		if int64(e.Step) <= t.events.Last(evalTag) {
			continue
		}

		metrics, err := metricsOf(e)
		if err != nil {
			return err
		}

		scalars := []Scalar{{Tag: evalTag, Value: e.Score}, {Tag: "eval/loss", Value: e.Loss}}
		if e.Sampled {
			scalars = append(scalars, Scalar{Tag: "eval/sample_size", Value: float64(e.Examples)})
		}
		for _, m := range metrics {
			scalars = append(scalars, Scalar{Tag: "eval/" + m.Name, Value: m.Value})
		}

		if err := t.events.Add(int64(e.Step), time.Now(), scalars...); err != nil {
			return err
		}
	}

	return nil
}

func metricsOf(e fsm.Evaluation) (metrics dataset.Metrics, err error) {
	if err := json.Unmarshal(e.Metrics, &metrics); err != nil {
		return nil, fmt.Errorf("metrics of step %d: %w", e.Step, err)
	}
	return metrics, nil
}

// writeState writes trainer_state.json in the format of transformers.TrainerState. Each training
// entry has the mean loss since the previous one.
func (t *trackers) writeState() error {
	history := make([]logEntry, 0, len(t.history)+len(t.evaluations))
	steps := t.history
	for _, e := range t.evaluations {
		for len(steps) > 0 && steps[0]["step"].(int64) <= int64(e.Step) {
			history = append(history, steps[0])
			steps = steps[1:]
		}

		metrics, err := metricsOf(e)
		if err != nil {
			return err
		}

		entry := logEntry{
			"epoch": t.spec.EpochsAt(e.Step), "step": int64(e.Step), "eval_loss": e.Loss, "eval_score": e.Score,
			"eval_runtime": e.Seconds, "eval_samples_per_second": float64(e.Examples) / max(e.Seconds, 1e-9),
		}
		for _, m := range metrics {
			entry["eval_"+m.Name] = m.Value
		}
		if e.Sampled {
			entry["eval_sample_size"] = e.Examples
		}

		history = append(history, entry)
	}

	history = append(history, steps...)
	state := map[string]any{
		"best_global_step":      nil,
		"best_metric":           nil,
		"best_model_checkpoint": nil,
		"epoch":                 t.spec.EpochsAt(ids.Step(t.last)),
		"eval_steps":            t.spec.EvalEvery,
		"global_step":           t.last,
		"is_hyper_param_search": false,
		"is_local_process_zero": true,
		"is_world_process_zero": true,
		"log_history":           history,
		"logging_steps":         t.every,
		"max_steps":             t.spec.Steps,
		"num_input_tokens_seen": 0,
		"num_train_epochs":      t.spec.Epochs,
		"save_steps":            1,
		"stateful_callbacks":    map[string]any{},
		"total_flos":            0,
		"train_batch_size":      t.spec.BatchSize,
		"trial_name":            nil,
		"trial_params":          nil,
	}

	if len(t.evaluations) > 0 {
		best := t.evaluations[fsm.BestIndex(t.evaluations)]
		state["best_global_step"] = int64(best.Step)
		state["best_metric"] = best.Score
		if t.spec.MetricForBest == job.MetricLoss { // Transformers holds the loss itself, and minimizes it.
			state["best_metric"] = best.Loss
		}
	}
	data, err := json.MarshalIndent(state, "", "  ")
	if err != nil {
		return fmt.Errorf("trainer_state.json: %w", err)
	}

	return fsutil.WriteFileAtomic(filepath.Join(t.dir, "trainer_state.json"), append(data, '\n'))
}
