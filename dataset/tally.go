package dataset

import (
	"cmp"
	"slices"
	"strings"
)

// Tally holds what each example adds to each metric. The metrics follow from it, and so do their
// intervals and the paired comparison of two models. It has none of the examples' text.
type Tally []MetricTally

// MetricTally is the part of a [Tally] for one metric.
type MetricTally struct {
	Name    string
	pooling pooling
	// units counts the parts of the split that are independent of each other. They are its passages if
	// byPassage is set, and otherwise its examples.
	units     int
	byPassage bool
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
	t := MetricTally{Name: m.name, pooling: cmp.Or(m.pooling, meanOfAll), byPassage: s.Task.hasPassages()}
	unitOf, units := s.number(func(e Example) (key string, ok bool) {
		passage, _, _ := strings.Cut(e.ID, "/")
		return passage, t.byPassage
	})
	t.units = units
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

// number gives the examples with equal keys one number, and each example without a key its own.
func (s *Split) number(keyOf func(Example) (key string, ok bool)) (numbers []int, count int) {
	numbers = make([]int, len(s.Eval))
	byKey := map[string]int{}
	for i, e := range s.Eval {
		key, ok := keyOf(e)
		n, known := byKey[key]
		if !ok || !known {
			n = count
			count++
		}
		if ok {
			byKey[key] = n
		}
		numbers[i] = n
	}
	return numbers, count
}

// hasPassages reports whether several examples ask about one passage, so that they fail together. The ID of
// each then starts with that of its passage.
func (t Task) hasPassages() bool {
	return t.spec != nil && (t.spec.Rules == "multirc" || t.spec.Rules == "record")
}

// SplitsPassages reports whether a stored tally of the tasks treats the questions about one passage as
// independent. Its intervals would be far too narrow.
func (t Tally) SplitsPassages(tasks []Task) bool {
	isByPassage := func(m MetricTally) bool { return m.byPassage }
	return slices.ContainsFunc(tasks, Task.hasPassages) && !slices.ContainsFunc(t, isByPassage)
}

// sum sets each of the metric's fractions, if each unit counts as often as its weight says.
func (m MetricTally) sum(sums []fraction, weights []float64) []fraction {
	for i, terms := range m.terms {
		var sum fraction
		for _, t := range terms {
			sum.part += float64(weights[t.unit] * t.part)
			sum.whole += float64(weights[t.unit] * t.whole)
		}
		sums[i] = sum
	}
	return sums
}

func (m MetricTally) value() float64 {
	return m.pooling.score(m.sum(make([]fraction, len(m.terms)), slices.Repeat([]float64{1}, m.units)))
}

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
