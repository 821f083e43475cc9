package pipeline

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"slices"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
	"github.com/dptune/dpt/internal/setting"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/objective"
)

// Record is an example with its prediction, and a line of a file of predictions.
type Record struct {
	Task string `json:"task,omitempty"` // Task tells the records of several tasks apart.
	ID   string `json:"id"`
	// Prediction is the model's text, which compares with Target or Answers.
	Prediction string   `json:"prediction"`
	Target     string   `json:"target,omitempty"`
	Answers    []string `json:"answers,omitempty"`
	// PredictedLabel and TrueLabel are spelled as in the data. A multi-label task has neither.
	PredictedLabel string `json:"predicted_label,omitempty"`
	TrueLabel      string `json:"true_label,omitempty"`
	// Probability is that of the prediction. It is nil if the model generates its output.
	Probability *float64 `json:"probability,omitempty"`
	// Input is the model's input text, before truncation.
	Input string `json:"input"`
}

// Records combines a split with the outputs of [Pipeline.Evaluate]. For a classifier, it runs the model
// again to get the probabilities.
func (p *Pipeline) Records(ctx context.Context, split *dataset.Split, outputs []string) ([]Record, error) {
	probabilities, err := p.probabilities(ctx, split)
	if err != nil {
		return nil, err
	}

	return Evaluation{Outputs: outputs, Probabilities: probabilities}.Records(split), nil
}

// Records combines a split with the result of [Pipeline.EvaluateWithProbabilities].
func (result Evaluation) Records(split *dataset.Split) []Record {
	records := make([]Record, len(split.Eval))
	for i, e := range split.Eval {
		r := Record{ID: e.ID, Input: e.Source, Prediction: result.Outputs[i], TrueLabel: split.TrueLabel(i)}
		_, r.PredictedLabel = split.Answer(i, result.Outputs[i])
		r.Answers = e.Answers
		if len(e.Answers) == 0 {
			r.Target = e.Target
		}
		if result.Probabilities != nil {
			r.Probability = &result.Probabilities[i]
		}
		records[i] = r
	}
	return records
}

// probabilities returns that of each example's predicted label, or nil if the task generates text.
func (p *Pipeline) probabilities(ctx context.Context, split *dataset.Split) (list []float64, _ error) {
	kind, err := p.objectiveFor(split.Task)
	if err != nil {
		return nil, err
	}
	o := objective.New(kind, p.pre.Encoder, split.Task, split.Template)
	choices, maxNew := o.Request()
	if maxNew > 0 {
		return nil, nil
	}
	stopPolling := p.interruptOn(ctx)
	defer stopPolling()

	for batch := range slices.Chunk(split.Eval, BatchSize) {
		queries := make([]model.Query, len(batch))
		for i, e := range batch {
			queries[i] = model.Query{Adapter: p.adapter.Weights(), Source: o.Source(e).IDs, Targets: choices}
		}
		replies, err := p.backbone.Infer(queries)
		if err != nil {
			return nil, cmp.Or(context.Cause(ctx), err)
		}
		for _, reply := range replies {
			list = append(list, o.Predict(reply.Output, reply.Losses).Probability())
		}
	}
	return list, nil
}

// WritePredictions replaces a file with the records, as JSON Lines.
func WritePredictions(path string, records []Record) error {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	for _, r := range records {
		if err := enc.Encode(r); err != nil {
			return err
		}
	}
	return fsutil.WriteFileAtomic(path, b.Bytes())
}

// CheckPredictionsFile returns an [*owned.ForeignError] if path holds anything but predictions.
func CheckPredictionsFile(path string) error {
	return owned.CheckFile(path, func(head []byte) bool {
		var record struct {
			Record
			Label string `json:"label"` // Files of 0.11 have this instead of PredictedLabel.
		}
		line, _, _ := bytes.Cut(head, []byte("\n"))
		hasFields := bytes.Contains(line, []byte(`"id":`)) && bytes.Contains(line, []byte(`,"prediction":`))
		return hasFields && setting.UnmarshalJSON(line, &record) == nil
	})
}
