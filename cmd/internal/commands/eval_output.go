package commands

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/evaluation"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/pipeline"
)

// report writes the submission file, if requested, and prints the metrics of a labeled split.
func (f *evalOptions) report(split evaluation.Split, result pipeline.Evaluation, choseState bool, std cli.IO) error {
	if f.submission != "" {
		invalid, err := pipeline.Submission{Dir: f.submission}.Write(split.Split, result.Outputs)
		if err != nil {
			return fmt.Errorf("--submission: %w", err)
		}
		if invalid > 0 {
			fmt.Fprintf(std.Err, "%s: %d of %d predictions are not valid labels and were replaced with the first "+
				"label\n", split.Task.SubmissionFile(), invalid, len(result.Outputs))
		}
	}
	if !split.Labeled {
		return nil
	}

	unseen, _ := split.Unseen()
	scores := evalScores{
		metrics: result.Metrics, title: split.Title, Intervals: result.Tally.Intervals(), ChoseState: choseState,
		Loss: result.Loss, Baseline: split.Trivial, Files: split.Files, Task: split.Task.Name(), Split: split.Name,
		Template: string(split.Template), Examples: split.Scored(), Truncated: result.Truncated,
		AtLimit: result.AtLimit, Merged: split.MergedRows(), Unseen: unseen, Unlabeled: split.Skipped.Unlabeled,
		Overlap: split.Seen, Sampled: split.Sampled,
	}
	if f.analyze {
		scores.Report = split.Report(result.Outputs)
	}
	return f.print(scores, std.Out)
}

// evalScores is the result for one task. Its JSON follows that of the metrics.
type evalScores struct {
	metrics dataset.Metrics
	title   string // title names the rows.

	Loss float64 `json:"loss"`
	dataset.Intervals
	ChoseState bool              `json:"chose_state,omitempty"`
	Baseline   *dataset.Baseline `json:"baseline"`
	Files      []string          `json:"files"`
	Task       string            `json:"task"`
	Split      string            `json:"split"`
	Template   string            `json:"template"`
	Examples   int               `json:"examples"`
	Truncated  int               `json:"truncated,omitempty"`
	AtLimit    int               `json:"outputs_at_limit,omitempty"`
	Merged     int               `json:"merged_rows,omitempty"`
	Unseen     int               `json:"unseen_labels,omitempty"`
	Unlabeled  int               `json:"unlabeled_rows,omitempty"`
	Overlap    int               `json:"seen_in_training,omitempty"`
	Sampled    bool              `json:"sampled,omitempty"`
	*dataset.Report
}

func (f *evalOptions) print(scores evalScores, w io.Writer) error {
	if cli.IsTerminal(w) && !f.json {
		_, err := io.WriteString(w, scores.table())
		return err
	}

	line, err := scores.line()
	if err != nil {
		return err
	}

	_, err = w.Write(line)
	return err
}

// table formats the scores for a terminal.
func (s evalScores) table() string {
	var b strings.Builder
	table := tabwriter.NewWriter(&b, 0, 0, 3, ' ', 0)
	extent := "the"
	if s.Sampled {
		extent = "a sample of"
	}
	fmt.Fprintf(table, "Scores on %s %s of %s:\n", extent, format.Count(s.Examples, "example"), s.title)
	for _, m := range s.metrics {
		fmt.Fprintf(table, "  %s\t%6.2f", m.Name, m.Value)
		if interval := s.Describe(m.Name); interval != "" {
			fmt.Fprint(table, "\t", interval)
		}
		if trivial, ok := cmp.Or(s.Baseline, &dataset.Baseline{}).Metrics.Get(m.Name); ok {
			fmt.Fprintf(table, "\t(%s: %.2f)", s.Baseline.Name, trivial)
		}
		fmt.Fprintln(table)
	}

	fmt.Fprintf(table, "  loss\t%8.4f\n", s.Loss)
	if s.ChoseState {
		fmt.Fprintln(table, "These examples also chose the run's state, so the scores are optimistic.")
	}

	report := cmp.Or(s.Report, &dataset.Report{})
	for i, c := range report.Classes {
		if i == 0 {
			fmt.Fprint(table, "\nClass, weakest first\tprecision\trecall\t   F1\tsupport\n")
		}
		fmt.Fprintf(table, "  %s\t%9.1f\t%6.1f\t%5.1f\t%7d\n", c.Label, c.Precision, c.Recall, c.F1, c.Support)
	}

	for i, c := range report.Confusions {
		if i == 0 {
			fmt.Fprint(table, "\nLabel\tpredicted as\texamples\n")
		}
		fmt.Fprintf(table, "  %s\t%s\t%8d\n", c.Label, c.Predicted, c.Count)
	}

	_ = table.Flush() // A strings.Builder does not fail.
	for _, e := range report.Samples {
		fmt.Fprintf(&b, "\nInput:      %s\nTarget:     %s\nPrediction: %s\n", e.Source, e.Target, e.Prediction)
	}
	return b.String()
}

// line encodes the scores as one JSON object.
func (s evalScores) line() ([]byte, error) {
	values, err := json.Marshal(s.metrics)
	if err != nil {
		return nil, err
	}

	about, err := json.Marshal(s)
	if err != nil { // JSON has no NaN
		return nil, fmt.Errorf("loss %v, want a finite number", s.Loss)
	}

	// Merge the two objects, preserving key order.
	opening := bytes.TrimSuffix(values, []byte("}"))
	closing := bytes.TrimPrefix(about, []byte("{"))
	return fmt.Appendf(nil, "%s,%s\n", opening, closing), nil
}
