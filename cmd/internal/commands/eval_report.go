package commands

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
)

// wantsCrossValidation reports whether --report is for the validation of a run that was cross-validated.
func (f *evalOptions) wantsCrossValidation() bool {
	isValidation := f.data == "" && strings.HasPrefix(f.split, "val")
	return f.analyze && isValidation && f.run != nil && f.run.Spec.EvalSplit == job.CrossValidation
}

// reportCrossValidation prints the analysis that the run has recorded. It cannot be computed again,
// because the final head was fitted to the held-out rows too.
func (f *evalOptions) reportCrossValidation(cmd *cli.Command, std cli.IO) error {
	const where = "on the recorded cross-validation of a run; pass other rows as --data"
	changeScores := append([]string{"task", "template", "limit", "metrics", "predictions"}, f.overrides...)
	if err := cmd.Refuse(where, changeScores...); err != nil {
		return err
	}

	dir := runDirOf(f.adapter)
	evaluations, err := outputs.ReadEvaluations(dir)
	if err != nil {
		return err
	}
	if len(evaluations) == 0 || evaluations[0].Report == nil {
		return fmt.Errorf("%s has not recorded the errors of its cross-validation; train it again, or pass other "+
			"rows as --data", dir)
	}

	e := evaluations[0]
	scores := evalScores{
		title: "cross-validation", ChoseState: true, Loss: e.Loss, Files: []string{}, Task: f.run.Spec.Task,
		Split: e.Split, Template: f.run.Spec.Template, Examples: int(e.Examples),
	}
	var analysis job.Analysis
	err = errors.Join(json.Unmarshal(e.Metrics, &scores.metrics), json.Unmarshal(e.Report, &analysis))
	if err == nil && f.run.Majority != nil {
		err = json.Unmarshal(f.run.Majority, &scores.Baseline)
	}
	if err != nil {
		return fmt.Errorf("the evaluation of %s: %w", dir, err)
	}

	scores.Report = &analysis.Report
	scores.Intervals = analysis.Tally.Intervals()
	return f.print(scores, std.Out)
}
