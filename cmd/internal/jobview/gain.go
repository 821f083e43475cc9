package jobview

import (
	"slices"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

// Scores are those of an evaluated state or of a baseline.
type Scores struct {
	Name    string
	Metrics dataset.Metrics
	Loss    *float64 // Loss is nil for a trivial baseline, and wherever else it is unknown.
}

// Leading returns the metric that is compared with the baselines: the one that selects the best state, or
// else the first. With class weights it is macro-F1, because they trade accuracy for it.
func Leading(spec job.Spec, metrics dataset.Metrics) dataset.Metric {
	name := spec.MetricForBest
	if spec.WeightsClasses() {
		name = "f1_macro"
	}
	index := slices.IndexFunc(metrics, func(m dataset.Metric) bool { return m.Name == name })
	if m := metrics[max(0, index)]; m.Value > 0 {
		return m
	}
	return metrics[len(metrics)-1] // Exact match can stay at zero while F1 improves.
}

// IsExact reports whether every generated text equals its target.
func IsExact(metrics dataset.Metrics) bool {
	exact, _ := metrics.Get("exact_match")
	return exact >= PerfectScore
}

// ReachesAll reports whether a baseline scores at least as high in every metric.
func ReachesAll(baseline, best dataset.Metrics) bool {
	return len(best) > 0 && !slices.ContainsFunc(best, func(m dataset.Metric) bool { return !reaches(baseline, m) })
}

func reaches(baseline dataset.Metrics, m dataset.Metric) bool {
	value, ok := baseline.Get(m.Name)
	return ok && value >= m.Value
}

// NoGain reports whether a job's best state fails to beat a baseline, and names the measure.
func NoGain(spec job.Spec, best, baseline Scores) (measure string, unbeaten bool) {
	if len(best.Metrics) == 0 || IsExact(best.Metrics) && !IsExact(baseline.Metrics) {
		return "", false
	}

	tasks, _ := spec.Tasks() // An invalid task has no scores.
	hasNoLabels := func(task dataset.Task) bool { return task.LabelNames() == nil }
	switch {
	case spec.MetricForBest != job.MetricLoss || !slices.ContainsFunc(tasks, hasNoLabels):
		// The loss of labels is no measure here, because the untuned model may have another head or template.
	case best.Loss != nil && baseline.Loss != nil:
		return "loss", *best.Loss >= *baseline.Loss
	default:
		// Without a loss, only the exact match sees every character, and a tie at zero says nothing. The other
		// metrics must agree, because an empty list can match more rows than a useful model does.
		exact, _ := baseline.Metrics.Get("exact_match")
		return "exact_match", exact > 0 && ReachesAll(baseline.Metrics, best.Metrics)
	}

	m := Leading(spec, best.Metrics)
	return m.Name, reaches(baseline.Metrics, m)
}
