package dataset

import (
	"cmp"
	"slices"

	"github.com/dptune/dpt/internal/bootstrap"
)

// Tally holds what each example adds to each metric. The metrics follow from it, and so do their
// intervals and the paired comparison of two models. It has none of the examples' text.
type Tally []MetricTally

// MetricTally is the part of a [Tally] for one metric.
type MetricTally struct {
	Name    string
	pooling pooling
	units   int // units counts the examples, or their groups, which a resample draws as a whole.
	// terms holds those of each of the metric's fractions, of which macro F1 has one for each class.
	terms [][]term
}

// term is what a unit adds to a fraction.
type term struct {
	unit int
	fraction
}

type fraction struct{ part, whole float64 }

// percent returns 0 for an undefined fraction.
func (f fraction) percent() float64 {
	if f.whole == 0 {
		return 0
	}
	return 100 * f.part / f.whole
}

// counter adds the term of an example to the fraction with the given index.
type counter func(example, index int, part, whole float64)

// pooling names the way in which a metric follows from its summed fractions. Runs store these names.
type pooling string

const (
	meanOfAll     pooling = "mean" // Most metrics have a single fraction.
	meanOfDefined pooling = "mean_of_defined"
	asBLEU        pooling = "bleu"
)

func (p pooling) score(sums []fraction) float64 {
	if p == asBLEU {
		return bleuOf(sums)
	}
	var total, n float64
	for _, f := range sums {
		if f.whole > 0 || p == meanOfAll {
			total += f.percent()
			n++
		}
	}
	return total / max(n, 1)
}

// tally applies a metric to one prediction for each example.
func (s *Split) tally(m metric, predictions []string) MetricTally {
	unitOf, units := s.units()
	t := MetricTally{Name: m.name, pooling: cmp.Or(m.pooling, meanOfAll), units: units}
	m.count(s, predictions, func(example, index int, part, whole float64) {
		for len(t.terms) <= index {
			t.terms = append(t.terms, nil)
		}
		if part != 0 || whole != 0 {
			t.terms[index] = append(t.terms[index], term{unitOf[example], fraction{part, whole}})
		}
	})
	return t
}

// units numbers the groups of the examples, such as MultiRC's questions. An ungrouped example forms
// its own group.
func (s *Split) units() (unitOf []int, units int) {
	unitOf = make([]int, len(s.Eval))
	groups := map[string]int{}
	for i, e := range s.Eval {
		unit, known := groups[e.Group]
		if !known || e.Group == "" {
			unit = units
			groups[e.Group] = unit
			units++
		}
		unitOf[i] = unit
	}
	return unitOf, units
}

// scorer returns a function that computes the metric if each unit counts as often as its weight says.
func (m MetricTally) scorer() func(weights []float64) float64 {
	sums := make([]fraction, len(m.terms))
	return func(weights []float64) float64 {
		for i, terms := range m.terms {
			var sum fraction
			for _, t := range terms {
				sum.part += float64(weights[t.unit] * t.part)
				sum.whole += float64(weights[t.unit] * t.whole)
			}
			sums[i] = sum
		}
		return m.pooling.score(sums)
	}
}

func (m MetricTally) value() float64 { return m.scorer()(slices.Repeat([]float64{1}, m.units)) }

// Metrics returns the scores of all examples.
func (t Tally) Metrics() (metrics Metrics) {
	for _, m := range t {
		metrics = append(metrics, Metric{Name: m.Name, Value: m.value()})
	}
	return metrics
}

// OfTask returns the tally with the names that a mixture gives a task's metrics, as in "cb.accuracy".
func (t Tally) OfTask(task Task) Tally {
	t = slices.Clone(t)
	for i := range t {
		t[i].Name = task.Name() + "." + t[i].Name
	}
	return t
}

// Estimates resamples the examples, and returns each metric by its name.
func (t Tally) Estimates() map[string]bootstrap.Estimate {
	byUnits := map[int]Tally{} // The metrics of a task share their resamples, which take long to draw.
	for _, m := range t {
		byUnits[m.units] = append(byUnits[m.units], m)
	}

	estimates := map[string]bootstrap.Estimate{}
	for units, metrics := range byUnits {
		var scorers []func([]float64) float64
		for _, m := range metrics {
			scorers = append(scorers, m.scorer())
		}
		resampled := make([][]float64, len(metrics))
		for weights := range bootstrap.Resamples(units) {
			for i, score := range scorers {
				resampled[i] = append(resampled[i], score(weights))
			}
		}
		for i, m := range metrics {
			estimates[m.Name] = bootstrap.Estimate{Value: m.value(), Resampled: resampled[i], Units: units}
		}
	}
	return estimates
}
