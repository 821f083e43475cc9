package terminal

import (
	"fmt"
	"io"
	"slices"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

// imbalancedShare is the majority class's percentage from which class weights are suggested.
const imbalancedShare = 70

// bestAnalysis returns the analysis of a job's result, which may be zero, and the number of its examples.
func bestAnalysis(res *outputs.Outcome) (job.Analysis, int64) {
	for _, e := range slices.Backward(res.Evaluations) {
		if int64(e.Step) == res.AdapterStep {
			return job.ParseAnalysis(e.Report), e.Examples
		}
	}
	return job.Analysis{}, 0
}

// writeWrongOutputs shows generated texts, because no metric says how they are wrong.
func writeWrongOutputs(w io.Writer, r dataset.Report) {
	const shown = 2
	samples := r.WrongSamples()
	if len(samples) == 0 {
		return
	}
	fmt.Fprintf(w, "Outputs that differ from their targets: %d, such as (see dpt eval --report for more):\n", r.Wrong)
	for _, s := range samples[:min(shown, len(samples))] {
		fmt.Fprintf(w, "  target %q\n  output %q\n", s.Target, s.Prediction)
	}
}

// warnOfLengthLimit reports whether so many outputs reach the limit that this explains a low score.
func warnOfLengthLimit(w io.Writer, a job.Analysis, examples int64, spec job.Spec) (isCause bool) {
	if a.AtLimit == 0 {
		return false
	}
	fmt.Fprintf(w, "Warning: %d of %d outputs were cut at the length limit of %d tokens.\n",
		a.AtLimit, examples, spec.MaxTargetLength)
	if 2*a.LongTargets >= a.AtLimit {
		fmt.Fprintf(w, "The target exceeds it too for %d of them, so raise --max-target-length.\n", a.LongTargets)
	} else {
		fmt.Fprintln(w, "Most of their targets are shorter, so the model has not learned to stop. Train longer, or if "+
			"they loop, predict with --no-repeat-ngram-size or --repetition-penalty.")
	}
	return 2*int64(a.AtLimit) >= examples
}

// warnOfUnwritable repeats the warning from the job's start, and reports whether it explains a low score.
func warnOfUnwritable(w io.Writer, res *outputs.Outcome) (isCause bool) {
	u := job.FindUnwritable(job.ParseNotices(res.Notices))
	if u == nil {
		return false
	}
	fmt.Fprintf(w, "Warning: %s\n", u)
	if u.Advice != "" {
		fmt.Fprintf(w, "No training can change that; %s.\n", u.Advice)
	}
	return u.IsFrequent
}

// warnIfNoGain names the first baseline that the best state does not beat. If advises is set, it also
// suggests what to try, which is only a guess beside a known cause.
func warnIfNoGain(w io.Writer, best jobview.Scores, baselines []jobview.Scores, res *outputs.Outcome, advises bool) {
	spec := res.Spec
	for _, b := range baselines {
		measure, unbeaten := jobview.NoGain(spec, best, b)
		if !unbeaten {
			continue
		}

		share, _ := b.Metrics.Get("accuracy")
		majority := b.Name == dataset.MajorityClass
		if majority && share == 100 {
			fmt.Fprintln(w, "Warning: all validation examples have the same label, so these scores say nothing.")
			fmt.Fprintln(w, "Add examples of the other classes, or pass --val-data.")
			return
		}

		fmt.Fprintf(w, "Warning: the best %s does not beat the %s.\n", measure, b.Name)
		fitsHead := spec.FitExamples() > 0
		switch {
		case !advises:
		case hasSeenItsTasks(spec) && !beatsUntuned(spec, best, baselines):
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

	for _, b := range baselines {
		if jobview.ReachesAll(b.Metrics, best.Metrics) {
			fmt.Fprintf(w, "Note: the %s scores as high in every metric. ROUGE and F1 ignore case and punctuation, "+
				"so judge by the outputs.\n", b.Name)
			return
		}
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
