package job

import (
	"encoding/json"
	"slices"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// Analysis is the report of an evaluation, which a run keeps for the candidates for its result.
type Analysis struct {
	dataset.Report // Report is empty for a multi-task job.
	// Unseen counts the examples with a label that training lacks.
	Unseen int `json:"unseen_labels,omitempty"`
	// Tally is nil if it would exceed maxAnalysisBytes, and for the cross-validation of a multi-label head.
	Tally dataset.Tally `json:"tally,omitempty"`
}

// These bound the size of an Analysis, which is stored in the log. The bytes hold the tally of about
// 15,000 generated texts, or of 100,000 labels.
const reportedClasses, maxAnalysisBytes = 100, 256 << 10

// encode returns the analysis as JSON, or nil if it is empty.
func (a Analysis) encode() []byte {
	a.Classes = a.Classes[:min(len(a.Classes), reportedClasses)]
	data := mustMarshal(a)
	if len(data) > maxAnalysisBytes {
		a.Tally = nil
		data = mustMarshal(a)
	}
	if string(data) == "{}" {
		return nil
	}
	return data
}

// WithoutTally returns the [dataset.Report] in an encoded Analysis, or nil if it has none.
func WithoutTally(analysis []byte) []byte {
	var a Analysis
	if json.Unmarshal(analysis, &a.Report) != nil {
		return nil
	}
	return a.encode()
}

// analyze returns the analysis of predictions that Score accepts, without a tally.
func (s *EvalSet) analyze(texts []string) (a Analysis) {
	for _, split := range s.Splits {
		unseen, _ := split.Unseen()
		a.Unseen += unseen
	}
	if len(s.Splits) == 1 {
		a.Report = *s.Splits[0].Report(texts)
	}
	return a
}

// AnalyzeFit returns the encoded [Analysis] of a fit's cross-validation. It has no samples, because
// workers report only counts. For the same reason, its tally cannot be paired with that of another run.
func (j *Job) AnalyzeFit(s adapter.FitScores) []byte {
	if !s.Fits(j.Spec.Head) {
		return nil
	}

	task := j.Tasks[0]
	names := task.LabelNames()
	var a Analysis
	if task.MultiLabel() {
		for class, c := range s.Classes {
			a.Classes = append(a.Classes, dataset.NewClassReport(names[class], c.Hits, c.Predicted, c.Actual))
		}
		a.Classes = dataset.WeakestFirst(a.Classes)
		return a.encode()
	}

	split := &dataset.Split{Task: task, Template: dataset.Template(j.Spec.Template), Labeled: true}
	targets := task.Labels(split.Template)
	var predictions []string
	for _, c := range s.Confusions {
		split.Eval = append(split.Eval, slices.Repeat([]dataset.Example{{Label: c.Actual}}, c.Count)...)
		predictions = append(predictions, slices.Repeat([]string{targets[c.Predicted]}, c.Count)...)
	}
	a.Report = *split.Report(predictions)
	a.Samples = nil
	a.Tally, _ = split.Tally(predictions) // It fails only without examples.
	return a.encode()
}
