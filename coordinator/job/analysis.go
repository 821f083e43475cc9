package job

import (
	"encoding/json"
	"slices"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/objective"
)

// Analysis is the report of an evaluation, which a run keeps for the candidates for its result.
type Analysis struct {
	dataset.Report // Report is empty for a multi-task job.
	// Intervals are stored, because a status omits the tally and must not wait for its resamples.
	dataset.Intervals
	// AtLimit counts the outputs that reach the maximum target length, and LongTargets those of them whose
	// target exceeds it too.
	AtLimit     int `json:"outputs_at_limit,omitempty"`
	LongTargets int `json:"long_targets,omitempty"`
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

// ParseAnalysis decodes all of an Analysis but its tally. The result is zero if that is empty or invalid.
func ParseAnalysis(encoded []byte) Analysis {
	var a struct {
		Analysis
		Tally json.RawMessage `json:"tally"` // It hides the embedded one, which takes long to decode.
	}
	if json.Unmarshal(encoded, &a) != nil {
		return Analysis{}
	}
	return a.Analysis
}

// WithoutTally returns the rest of an encoded Analysis, or nil if that is empty.
func WithoutTally(encoded []byte) []byte { return ParseAnalysis(encoded).encode() }

// analyze returns the analysis of outputs and their texts, without the tally and its intervals.
func (s *EvalSet) analyze(outputs []*coordpb.Output, texts []string) (a Analysis) {
	for i, output := range outputs {
		if o := s.Objective(i); objective.AtLimit(o, output.Tokens) {
			a.AtLimit++
			if o.Target(s.examples[i]).Truncated() {
				a.LongTargets++
			}
		}
	}
	for _, split := range s.Splits {
		unseen, _ := split.Unseen()
		a.Unseen += unseen
	}
	if len(s.Splits) == 1 {
		a.Report = *s.Splits[0].Report(texts)
	}
	return a
}

// maxResampledInFit keeps the intervals of a fit to a fraction of a second, because the leader's event loop
// waits for them. With more examples, a report or the page of the finished run resamples the tally.
const maxResampledInFit = 10_000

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
	if len(predictions) <= maxResampledInFit {
		a.Intervals = a.Tally.Intervals()
	}
	return a.encode()
}
