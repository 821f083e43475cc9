package commands

import (
	"bytes"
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
func (f *evalOptions) report(split evaluation.Split, result pipeline.Evaluation, std cli.IO) error {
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

	var report *dataset.Report
	if f.analyze {
		report = split.Report(result.Outputs)
	}
	if cli.IsTerminal(std.Out) && !f.json {
		_, err := io.WriteString(std.Out, reportTable(result, split, report))
		return err
	}

	line, err := reportLine(result, split, report)
	if err != nil {
		return err
	}

	_, err = std.Out.Write(line)
	return err
}

// reportTable formats the metrics and the report, which may be nil, for a terminal.
func reportTable(result pipeline.Evaluation, split evaluation.Split, report *dataset.Report) string {
	var b strings.Builder
	table := tabwriter.NewWriter(&b, 0, 0, 3, ' ', 0)
	extent := "the"
	if split.Sampled {
		extent = "a sample of"
	}
	fmt.Fprintf(table, "Scores on %s %s of %s:\n", extent, format.Count(split.Scored(), "example"), split.Title)
	for i, m := range result.Metrics {
		trivial := split.Trivial.Metrics[i].Value
		fmt.Fprintf(table, "  %s\t%6.2f\t(%s: %.2f)\n", m.Name, m.Value, split.Trivial.Name, trivial)
	}

	fmt.Fprintf(table, "  loss\t%8.4f\n", result.Loss)
	if report == nil {
		report = &dataset.Report{}
	}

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
	for _, s := range report.Samples {
		fmt.Fprintf(&b, "\nInput:      %s\nTarget:     %s\nPrediction: %s\n", s.Source, s.Target, s.Prediction)
	}
	return b.String()
}

// reportLine encodes the metrics, loss and split details as one JSON object.
func reportLine(result pipeline.Evaluation, split evaluation.Split, report *dataset.Report) ([]byte, error) {
	loss := result.Loss
	unseen, _ := split.Unseen()
	values, err := json.Marshal(result.Metrics)
	if err != nil {
		return nil, err
	}

	about, err := json.Marshal(struct {
		Loss      float64           `json:"loss"`
		Baseline  *dataset.Baseline `json:"baseline"`
		Files     []string          `json:"files"`
		Task      string            `json:"task"`
		Split     string            `json:"split"`
		Template  string            `json:"template"`
		Examples  int               `json:"examples"`
		Truncated int               `json:"truncated,omitempty"`
		AtLimit   int               `json:"outputs_at_limit,omitempty"`
		Merged    int               `json:"merged_rows,omitempty"`
		Unseen    int               `json:"unseen_labels,omitempty"`
		Unlabeled int               `json:"unlabeled_rows,omitempty"`
		Overlap   int               `json:"seen_in_training,omitempty"`
		Sampled   bool              `json:"sampled,omitempty"`
		*dataset.Report
	}{
		loss, split.Trivial, split.Files, split.Task.Name(), split.Name, string(split.Template), split.Scored(),
		result.Truncated, result.AtLimit, split.MergedRows(), unseen, split.Skipped.Unlabeled, split.Seen,
		split.Sampled, report,
	})
	if err != nil { // JSON has no NaN
		return nil, fmt.Errorf("loss %v, want a finite number", loss)
	}

	// Merge the two objects, preserving key order.
	opening := bytes.TrimSuffix(values, []byte("}"))
	closing := bytes.TrimPrefix(about, []byte("{"))
	return fmt.Appendf(nil, "%s,%s\n", opening, closing), nil
}
