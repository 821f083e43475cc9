package dashboard

import (
	"cmp"
	"encoding/json"
	"slices"

	"github.com/dptune/dpt/cmd/internal/jobview"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/rundir"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
)

// ScoreName names the metric that the job's scores measure.
func (v *view) ScoreName() string {
	metrics := v.Job.GetBest().GetMetrics()
	if len(v.Evaluations) > 0 {
		metrics = v.Evaluations[0].Metrics
	}
	score, _ := v.spec.ScoreOf(parseScores(metrics).Metrics)
	return score.Name
}

// scoreName is ScoreName for a job that has its evaluations.
func scoreName(j *coordpb.Job) string {
	return (&view{Job: j, Evaluations: j.Evaluations, spec: parseSpec(j.Spec)}).ScoreName()
}

// parseScores decodes the metrics of an evaluation or a baseline. They are empty if there are none.
func parseScores(data []byte) (scores dataset.Baseline) {
	_ = json.Unmarshal(data, &scores)
	return scores
}

// baselineScores returns the metrics of the job's baselines, which are empty where it has none.
func (v *view) baselineScores() []jobview.Scores {
	trivial := parseScores(v.Job.GetMajority())
	evaluated := &coordpb.Job{Spec: v.Job.GetSpec(), Evaluations: v.Evaluations} // A stream sends them apart.
	return []jobview.Scores{
		{Name: jobview.Initial, Metrics: parseScores(jobview.InitialEvaluation(evaluated).GetMetrics()).Metrics},
		{
			Name:    jobview.BaselineName(v.Job, jobview.Untuned),
			Metrics: parseScores(v.WithBaselines().GetUntuned()).Metrics,
		},
		{Name: trivial.Name, Metrics: trivial.Metrics},
	}
}

// baselines returns the lines of the score chart, the strongest first. They record no loss, so a job that
// selects by it has them in its first metric.
func (v *view) baselines() (list []baseline) {
	spec := v.spec
	if v.SelectsByLoss() {
		spec.MetricForBest = job.MetricFirst
	}
	for _, b := range v.baselineScores() {
		if score, ok := spec.ScoreOf(b.Metrics); ok {
			list = append(list, baseline{Name: b.Name, Metric: score.Name, Value: score.Value})
		}
	}

	slices.SortStableFunc(list, func(a, b baseline) int { return cmp.Compare(b.Value, a.Value) })
	return list
}

// SelectsByLoss reports whether the best state is the one with the lowest loss.
func (v *view) SelectsByLoss() bool { return v.spec.MetricForBest == job.MetricLoss }

// ChoseState reports whether the scored rows have also chosen the best state.
func (v *view) ChoseState() bool { return v.spec.ChoosesState() }

// result is one task's score in the best state, with all that a reader needs to judge it.
type result struct {
	dataset.Metric
	IsScore  bool      // IsScore is set if this metric selects the best state.
	Interval string    // Interval may also say why there is none.
	Baseline *baseline // Baseline is the strongest one, or nil.
	// Verdict is "good" if the whole interval is above the baselines, "unbeaten" if [jobview.NoGain] holds for
	// the metrics, and otherwise "unclear".
	Verdict string
}

// Relation introduces the baseline. A metric that only reports can be below it without a verdict.
func (r result) Relation() string {
	switch {
	case r.Verdict == "good":
		return "beats"
	case r.Verdict == "unbeaten":
		return "does not beat"
	case r.Value > r.Baseline.Value:
		return "not clearly above"
	}
	return "baseline:"
}

// Results returns the leading metric of each task.
func (v *view) Results() (list []result) {
	for _, metrics := range parseScores(v.Job.GetBest().GetMetrics()).Metrics.ByTask() {
		list = append(list, v.resultOf(metrics))
	}
	return list
}

func (v *view) resultOf(metrics dataset.Metrics) result {
	intervals := v.intervals()
	r := result{Metric: jobview.Leading(v.spec, metrics), Verdict: "unclear"}
	r.IsScore = r.Name == v.ScoreName()
	r.Interval = cmp.Or(intervals.Describe(r.Name), "no interval: run dpt eval for one")

	var strongest jobview.Scores
	for _, b := range v.baselineScores() {
		if value, ok := b.Metrics.Get(r.Name); ok && (r.Baseline == nil || value > r.Baseline.Value) {
			r.Baseline = &baseline{Name: b.Name, Metric: r.Name, Value: value}
			strongest = b
		}
	}
	if r.Baseline == nil {
		return r
	}

	if _, unbeaten := jobview.NoGain(v.spec, jobview.Scores{Metrics: metrics}, strongest); unbeaten {
		r.Verdict = "unbeaten"
	} else if v.Job.Best.Step > 0 && intervals.Ends[r.Name][0] > r.Baseline.Value {
		r.Verdict = "good"
	}
	return r
}

// ShowsScore reports whether one of Results is the score that selects the best state.
func (v *view) ShowsScore() bool {
	return slices.ContainsFunc(v.Results(), func(r result) bool { return r.IsScore })
}

// intervals returns those of the best state. A stored run may have only a tally, which is resampled once.
func (v *view) intervals() dataset.Intervals {
	recorded := job.ParseAnalysis(v.Job.Best.Report).Intervals
	if len(recorded.Ends)+len(recorded.Withheld) > 0 || !v.inDir || !v.Over() {
		return recorded
	}

	if v.resampled == nil {
		v.resampled = new(dataset.Intervals)
		if o, err := outputs.ReadOutcome(rundir.Reader{Dir: v.sweeps.root}.JobDir(v.Job.Name)); err == nil {
			scores, _ := sweep.RecordedScores(&o.Run, o.Evaluations) // The page then says that there is none.
			*v.resampled = scores.Tally.Intervals()
		}
	}
	return *v.resampled
}
