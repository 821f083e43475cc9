package pipeline

import (
	"bytes"
	"encoding/json"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
	"github.com/dptune/dpt/internal/setting"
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
		var record Record
		line, _, _ := bytes.Cut(head, []byte("\n"))
		hasFields := bytes.Contains(line, []byte(`"id":`)) && bytes.Contains(line, []byte(`,"prediction":`))
		return hasFields && setting.UnmarshalJSON(line, &record) == nil
	})
}
