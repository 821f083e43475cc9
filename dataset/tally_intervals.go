package dataset

import (
	"fmt"
	"math"

	"gonum.org/v1/gonum/floats"
	"gonum.org/v1/gonum/stat"

	"github.com/dptune/dpt/internal/bootstrap"
)

// minClassUnits is the number of examples that must have, or be predicted to have, each class of a macro
// F1. With fewer, the score is biased by more than its resamples show.
const minClassUnits = 10

// minBLEUUnits is the number of examples that BLEU needs. It weights them by their length, so a rare kind of
// long example can decide it. This many examples include a kind of 3% with a probability of 95%.
const minBLEUUnits = 100

// Intervals holds the 95% intervals of some metrics, by their names.
type Intervals struct {
	Ends map[string][2]float64 `json:"intervals,omitempty"`
	// Withheld says of each other metric why it has none.
	Withheld map[string]string `json:"withheld_intervals,omitempty"`
}

// Describe returns a text such as "95% interval 76.9 to 90.4", or the reason for its absence. It returns ""
// for an unknown metric.
func (in Intervals) Describe(metric string) string {
	if ends, ok := in.Ends[metric]; ok {
		return fmt.Sprintf("95%% interval %.1f to %.1f", ends[0], ends[1])
	}
	if reason, ok := in.Withheld[metric]; ok {
		return "no interval: " + reason
	}
	return ""
}

// Intervals resamples the examples.
func (t Tally) Intervals() Intervals {
	in := Intervals{Ends: map[string][2]float64{}, Withheld: map[string]string{}}
	for name, e := range t.Estimates() {
		if e.Withheld != "" {
			in.Withheld[name] = e.Withheld
			continue
		}
		low, high := e.Interval()
		in.Ends[name] = [2]float64{low, high}
	}
	return in
}

// Estimates resamples the examples, and returns each metric by its name.
func (t Tally) Estimates() map[string]bootstrap.Estimate {
	estimates := map[string]bootstrap.Estimate{}
	byUnits := map[int][]*resampler{} // The metrics of a task share their resamples, which take long to draw.
	for _, m := range t {
		if reason := m.whyNoInterval(); reason != "" {
			estimates[m.Name] = bootstrap.Estimate{Value: m.value(), Withheld: reason}
		} else {
			byUnits[m.units] = append(byUnits[m.units], newResampler(m))
		}
	}

	for units, resamplers := range byUnits {
		for weights, unseen := range bootstrap.Resamples(units) {
			for _, r := range resamplers {
				r.add(weights, unseen)
			}
		}
		for _, r := range resamplers {
			estimates[r.Name] = r.estimate()
		}
	}
	return estimates
}

// isMacro reports whether the metric is a mean over classes.
func (m MetricTally) isMacro() bool { return m.pooling != asBLEU && len(m.terms) > 1 }

// wholes returns what each unit adds to the denominator of a fraction, apart from zeros.
func (m MetricTally) wholes(index int) (list []float64) {
	previous := -1
	for _, t := range m.terms[index] { // The examples of a passage are adjacent.
		if t.unit == previous {
			list[len(list)-1] += t.whole
		} else if t.whole > 0 {
			list = append(list, t.whole)
			previous = t.unit
		}
	}
	return list
}

// whyNoInterval returns "" if the metric's interval is reliable.
func (m MetricTally) whyNoInterval() string {
	fewest := 0
	for i := range m.terms {
		if units := len(m.wholes(i)); i == 0 || units < fewest {
			fewest = units
		}
	}

	switch {
	case m.isMacro() && fewest < minClassUnits:
		return fmt.Sprintf("a class has fewer than %d rows", minClassUnits)
	case m.pooling == asBLEU && m.units < minBLEUUnits:
		return fmt.Sprintf("BLEU needs %d rows", minBLEUUnits)
	case fewest == 0:
		return "the score is undefined on these rows"
	}
	return ""
}

// resampler collects the values of one metric on the resamples.
type resampler struct {
	MetricTally
	// unseen holds what the unseen unit adds to the denominator of each fraction.
	unseen           []float64
	sums, changed    []fraction
	low, plain, high []float64
}

func newResampler(m MetricTally) *resampler {
	n := len(m.terms)
	r := &resampler{MetricTally: m, sums: make([]fraction, n), changed: make([]fraction, n)}
	var influences []float64
	for i := range n {
		// A long passage is more likely than a short one to hold a given example.
		wholes := m.wholes(i)
		r.unseen = append(r.unseen, stat.Mean(wholes, wholes))
		influences = append(influences, r.unseen[i]/floats.Sum(wholes))
	}

	// The errors of classes are independent, so they add like the sides of a right triangle. A single rare
	// class thus gets the whole unseen unit, and each of k equal classes gets 1/√k of it.
	if m.isMacro() {
		floats.Scale(1/floats.Norm(influences, 2), influences)
		floats.Mul(r.unseen, influences)
	}
	return r
}

func (r *resampler) add(weights []float64, unseen float64) {
	r.sum(r.sums, weights)
	score := func(wrong, right float64) float64 {
		for i, sum := range r.sums {
			r.changed[i] = fraction{sum.part + right*r.unseen[i], sum.whole + (wrong+right)*r.unseen[i]}
		}
		return r.pooling.score(r.changed)
	}
	r.low = append(r.low, score(unseen, 0))
	r.plain = append(r.plain, score(0, 0))
	r.high = append(r.high, score(0, unseen))
}

func (r *resampler) estimate() bootstrap.Estimate {
	e := bootstrap.Estimate{Value: r.value(), Low: r.low, High: r.high}

	// The F1 of few rows is too low on average, and that of their resamples by as much again. A mean over
	// many classes keeps that bias, while its variance shrinks.
	if r.isMacro() {
		bias := stat.Mean(r.plain, nil) - e.Value
		floats.AddConst(-2*math.Min(bias, 0), e.High)
	}
	return e
}
