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

// imbalancedShare is the majority class's percentage from which class weights are suggested.
const imbalancedShare = 70

// scoreRow is a row of the summary's table.
type scoreRow struct {
	name    string
	metrics dataset.Metrics
	loss    string
}

// writeScores prints the initial, best and final evaluations below the baselines, and warns if the
// best one does not beat them.
func writeScores(w io.Writer, res *outputs.Outcome) (err error) {
	if len(res.Evaluations) == 0 {
		if res.Settings == nil || res.Settings.EvalEvery >= 0 {
			fmt.Fprintln(w, "There is no score without a validation split, so the result is the last step.")
		}
		return nil
	}

	rowOf := func(name string, e outputs.EvalLine) scoreRow {
		row := scoreRow{name: name, loss: fmt.Sprintf("%.4f", e.Loss)}
		if e.Examples < int64(res.Spec.EvalExamples) {
			row.name += fmt.Sprintf(", sample of %d", e.Examples)
		}
		err = errors.Join(err, json.Unmarshal(e.Metrics, &row.metrics))
		return row
	}

	var baselines, trained []scoreRow
	if res.Majority != nil {
		var majority dataset.Baseline
		err = json.Unmarshal(res.Majority, &majority)
		baselines = append(baselines, scoreRow{name: majority.Name, metrics: majority.Metrics})
	}

	if res.UntunedEvaluation != nil {
		name := "untuned model"
		if res.Spec.UntunedTemplate != res.Spec.Template {
			name += " (template " + res.Spec.UntunedTemplate + ")"
		}
		baselines = append(baselines, rowOf(name, *res.UntunedEvaluation))
	}

	var best scoreRow
	var report dataset.Report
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
			if len(e.Report) > 0 {
				err = errors.Join(err, json.Unmarshal(e.Report, &report))
			}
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
	for _, m := range best.metrics {
		fmt.Fprint(table, "\t", m.Name)
	}

	fmt.Fprintln(table, "\tloss")
	for _, row := range slices.Concat(baselines, trained) {
		fmt.Fprint(table, "  ", row.name, "\t")
		for _, m := range best.metrics {
			if v, ok := row.metrics.Get(m.Name); ok {
				fmt.Fprintf(table, "%.2f", v)
			}
			fmt.Fprint(table, "\t")
		}
		fmt.Fprintln(table, row.loss)
	}

	if err := table.Flush(); err != nil {
		return err
	}

	if res.EvalOverlap > 0 {
		fmt.Fprintf(w, "Note: %s.\n", outputs.DescribeOverlap(res.EvalOverlap))
	}
	writeWeaknesses(w, report)
	if res.Spec.ConvertsAdapter() && res.Evaluations[0].Step == 0 {
		fmt.Fprintln(w, "Warning: step 0 is a conversion of the initial adapter, which itself may score higher.")
		fmt.Fprintln(w, "Compare it with dpt eval, or continue it with its own method and head.")
	}
	if res.AdapterStep == 0 && res.Spec.ContinuesAdapter() {
		warnOfUnchangedAdapter(w, res.Spec)
	} else {
		warnIfNoGain(w, best.metrics, baselines, res)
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

// warnIfNoGain compares the metric that selects the best state, or else the first one. With class
// weights it compares macro-F1, because they trade accuracy for it.
func warnIfNoGain(w io.Writer, best dataset.Metrics, baselines []scoreRow, res *outputs.Outcome) {
	spec := res.Spec
	name := spec.MetricForBest
	if spec.WeightsClasses() {
		name = "f1_macro"
	}
	index := slices.IndexFunc(best, func(m dataset.Metric) bool { return m.Name == name })
	m := best[max(0, index)]
	if m.Value == 0 { // Exact match can stay at zero while F1 improves.
		m = best[len(best)-1]
	}

	for _, b := range baselines {
		v, ok := b.metrics.Get(m.Name)
		if !ok || m.Value > v {
			continue
		}

		share, _ := b.metrics.Get("accuracy")
		majority := b.name == dataset.MajorityClass
		if majority && share == 100 {
			fmt.Fprintln(w, "Warning: all validation examples have the same label, so these scores say nothing.")
			fmt.Fprintln(w, "Add examples of the other classes, or pass --val-data.")
			return
		}

		fmt.Fprintf(w, "Warning: the best %s does not beat the %s.\n", m.Name, b.name)
		fitsHead := spec.FitExamples() > 0
		switch {
		case hasSeenItsTasks(spec) && !beatsUntuned(m, baselines):
			fmt.Fprintln(w, "This T5 saw SuperGLUE's training sets in pretraining, so an adapter has little to add.")
		case fitsHead && majority && share >= imbalancedShare && !spec.WeightsClasses():
			fmt.Fprintln(w, "The classes are imbalanced. Try --class-weights balanced, or add rare examples.")
		case spec.OnlyFitsHead(): // The fit has converged, and has no learning rate.
			fmt.Fprintln(w, "Add examples, or try --method lora or a larger --model with another --out.")
		case res.StoppedEarly != "":
			fmt.Fprintf(w, "Try more examples, another --lr, %sor a larger --model.\n", moreCapacity(spec.Method))
		default:
			fmt.Fprintf(w, "Try more --steps, another --lr, %sor a larger --model.\n", moreCapacity(spec.Method))
		}

		return
	}
}

// moreCapacity suggests how to train more parameters than a method does, as an item of a list.
func moreCapacity(method string) string {
	switch method {
	case adapter.MethodFull:
		return ""
	case adapter.MethodLoRA:
		return "a higher --lora-r, more --target-modules, "
	}
	return "--method lora, "
}
