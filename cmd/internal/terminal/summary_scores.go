package terminal

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"text/tabwriter"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// writeScores prints the initial, best and final evaluations below the baselines, and warns if the
// best one does not beat them.
func writeScores(w io.Writer, res *outputs.Outcome) (err error) {
	if len(res.Evaluations) == 0 {
		if res.Settings == nil || res.Settings.EvalEvery >= 0 {
			fmt.Fprintln(w, "There is no score without a validation split, so the result is the last step.")
		}
		warnOfUnwritable(w, res)
		return nil
	}

	rowOf := func(name string, e outputs.EvalLine) jobview.Scores {
		row := jobview.Scores{Name: name, Loss: &e.Loss}
		if e.Examples < int64(res.Spec.EvalExamples) {
			row.Name += fmt.Sprintf(", sample of %d", e.Examples)
		}
		err = errors.Join(err, json.Unmarshal(e.Metrics, &row.Metrics))
		return row
	}

	var baselines, trained []jobview.Scores
	if res.Majority != nil {
		var majority dataset.Baseline
		err = json.Unmarshal(res.Majority, &majority)
		baselines = append(baselines, jobview.Scores{Name: majority.Name, Metrics: majority.Metrics})
	}

	if res.UntunedEvaluation != nil {
		name := "untuned model"
		if res.Spec.UntunedTemplate != res.Spec.Template {
			name += " (template " + res.Spec.UntunedTemplate + ")"
		}
		baselines = append(baselines, rowOf(name, *res.UntunedEvaluation))
	}

	var best jobview.Scores
	for _, e := range res.Evaluations {
		fitted := res.Spec.StepKind(ids.Step(e.Step)) == coordpb.StepKind_STEP_KIND_FIT
		isInitialAdapter := e.Step == 0 && res.Spec.ContinuesAdapter()
		switch {
		case int64(e.Step) == res.AdapterStep:
			name := fmt.Sprintf("best (step %d)", e.Step)
			if isInitialAdapter {
				name = "best (" + jobview.Initial + ")"
			} else if res.Spec.OnlyFitsHead() && fitted {
				name = "fitted head"
			} else if fitted {
				name = "best (fitted head)"
			}
			best = rowOf(name, e)
			trained = append(trained, best)
		case isInitialAdapter:
			trained = append(trained, rowOf(jobview.Initial, e))
		case e.Step == 0:
			trained = append(trained, rowOf("initial (step 0)", e))
		case fitted:
			trained = append(trained, rowOf("fitted head", e))
		case int64(e.Step) == res.Step:
			trained = append(trained, rowOf(fmt.Sprintf("final (step %d)", e.Step), e))
		case e.Sample != nil: // It was the best on the sample.
			trained = append(trained, rowOf(fmt.Sprintf("step %d", e.Step), e))
		}
	}

	if err != nil {
		return fmt.Errorf("read the committed metrics: %w", err)
	}

	if e := res.Evaluations[0]; e.Split == job.CrossValidation {
		fmt.Fprintf(w, "Cross-validated scores on %d held-out examples; the saved head was then fitted to all %d:\n",
			e.Examples, res.Spec.TrainExamples)
	} else if res.Spec.MaxEvalSamples > 0 {
		fmt.Fprintf(w, "Scores on a sample of %d examples of split %s (for the whole split, run dpt eval):\n",
			res.Spec.EvalExamples, describeSplit(res.Settings, e.Split))
	} else {
		fmt.Fprintf(w, "Scores on the %d examples of split %s:\n",
			res.Spec.EvalExamples, describeSplit(res.Settings, e.Split))
	}

	table := tabwriter.NewWriter(w, 0, 0, 3, ' ', 0)
	for _, m := range best.Metrics {
		fmt.Fprint(table, "\t", m.Name)
	}

	fmt.Fprintln(table, "\tloss")
	for _, row := range slices.Concat(baselines, trained) {
		fmt.Fprint(table, "  ", row.Name, "\t")
		for _, m := range best.Metrics {
			if v, ok := row.Metrics.Get(m.Name); ok {
				fmt.Fprintf(table, "%.2f", v)
			}
			fmt.Fprint(table, "\t")
		}
		if row.Loss != nil {
			fmt.Fprintf(table, "%.4f", *row.Loss)
		}
		fmt.Fprintln(table)
	}

	if err := table.Flush(); err != nil {
		return err
	}

	if res.Spec.MetricForBest == job.MetricLoss && res.AdapterStep != res.Step {
		fmt.Fprintln(w, "The best step has the lowest loss; --metric-for-best selects by a metric instead.")
	}
	if res.EvalOverlap > 0 {
		fmt.Fprintf(w, "Note: %s.\n", outputs.DescribeOverlap(res.EvalOverlap))
	}
	analysis, examples := bestAnalysis(res)
	writeWeaknesses(w, analysis.Report)
	writeWrongOutputs(w, analysis.Report)
	hasCause := warnOfLengthLimit(w, analysis, examples, res.Spec)
	hasCause = warnOfUnwritable(w, res) || hasCause
	if res.Spec.ConvertsAdapter() && res.Evaluations[0].Step == 0 {
		fmt.Fprintln(w, "Warning: step 0 is a conversion of the initial adapter, which itself may score higher.")
		fmt.Fprintln(w, "Compare it with dpt eval, or continue it with its own method and head.")
	}
	if res.AdapterStep == 0 && res.Spec.ContinuesAdapter() {
		warnOfUnchangedAdapter(w, res.Spec)
	} else {
		warnIfNoGain(w, best, baselines, res, !hasCause)
	}
	if res.AdapterStep == 0 && res.Spec.Ancestor == nil {
		fmt.Fprintln(w, "Training did not improve on step 0, so the result is untrained.", lastWeights(res.Spec))
	}
	return nil
}

// lastWeights tells where the weights of the last step are.
func lastWeights(spec job.Spec) string {
	if spec.FineTunes() {
		return "The last step is in final/."
	}
	return "The last step is in " + adapter.FinalFileName + "."
}

// warnOfUnchangedAdapter explains a result that is the job's initial adapter.
func warnOfUnchangedAdapter(w io.Writer, spec job.Spec) {
	fmt.Fprintln(w, "Warning: training did not improve on the initial adapter, so the result is that adapter.")
	if spec.FitExamples() > 0 {
		fmt.Fprintln(w, "The head is fitted to this job's rows alone, so include the earlier rows too.")
	} else {
		fmt.Fprintln(w, "Train on the earlier rows and the new ones together, or try a lower --lr.")
	}
}

// writeWeaknesses prints the start of the report for a task with more than two classes.
func writeWeaknesses(w io.Writer, r dataset.Report) {
	const shown = 3
	isWeak := func(c dataset.ClassReport) bool { return c.Precision < 100 || c.Recall < 100 }
	if len(r.Classes) < shown || !isWeak(r.Classes[0]) {
		return
	}
	fmt.Fprintln(w, "Weakest classes and most frequent confusions (see eval.jsonl for the full report):")
	for _, c := range r.Classes[:shown] {
		fmt.Fprintf(w, "  %q: precision %.1f, recall %.1f, support %d\n", c.Label, c.Precision, c.Recall, c.Support)
	}
	for _, c := range r.Confusions[:min(shown, len(r.Confusions))] {
		fmt.Fprintf(w, "  %q predicted as %q: %d\n", c.Label, c.Predicted, c.Count)
	}
}
