// Package bootstrap gives scores and their differences a 95% interval, which covers the choice of the
// scored rows and of the training seeds.
//
// The rows are resampled with replacement (Efron's percentile bootstrap). The resamples depend only on
// the number of rows, so two scores of the same rows are paired without being computed together.
//
// The seeds are not resampled, because three of them are far too few for that. Their variance is added
// to that of the rows, and Student's t with Satterthwaite's degrees of freedom allows for its error.
package bootstrap

import (
	"iter"
	"math"
	"math/bits"
	"math/rand/v2"
	"slices"

	"gonum.org/v1/gonum/floats"
	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"
)

const (
	// resamples puts an interval's ends within about 2% of its width of their limits.
	resamples = 2000
	// tail is the probability on each side of an interval.
	tail = 0.025
)

// Resamples yields, for each resample, how often it has drawn each of the units, such as rows. It
// reuses the slice.
func Resamples(units int) iter.Seq[[]float64] {
	return func(yield func([]float64) bool) {
		// IntN does not guarantee its algorithm, and a stored run must keep its interval.
		random := rand.NewPCG(1, uint64(units))
		counts := make([]float64, units)
		for range resamples {
			clear(counts)
			for range units {
				unit, _ := bits.Mul64(random.Uint64(), uint64(units))
				counts[unit]++
			}
			if !yield(counts) {
				return
			}
		}
	}
}

// Estimate is a percentage, or the difference of two, with what is known of its error.
type Estimate struct {
	Value float64
	// Resampled holds the value on each of [Resamples] of Units units.
	Resampled []float64
	Units     int

	seeds        []seedError
	isDifference bool
}

// seedError is the variance of a mean over seeds, which is estimated with some degrees of freedom.
type seedError struct{ variance, freedom float64 }

// Mean returns the mean of a fixed, non-empty list of scores, such as those of several tasks.
func Mean(list ...Estimate) Estimate {
	n := float64(len(list))
	mean := Estimate{Resampled: make([]float64, resamples), Units: list[0].Units}
	for _, e := range list {
		mean.Value += e.Value / n
		mean.Units = min(mean.Units, e.Units)
		floats.AddScaled(mean.Resampled, 1/n, e.Resampled)
		for _, s := range e.seeds {
			mean.seeds = append(mean.seeds, seedError{s.variance / (n * n), s.freedom})
		}
	}
	return mean
}

// OverSeeds returns the expected score of a method, given that of each seed on the same rows. With one
// seed, the interval covers only the rows.
func OverSeeds(list ...Estimate) Estimate {
	mean := Mean(list...)
	var values []float64
	for _, e := range list {
		values = append(values, e.Value)
	}
	if n := float64(len(list)); n > 1 {
		mean.seeds = append(mean.seeds, seedError{stat.Variance(values, nil) / n, n - 1})
	}
	return mean
}

// Minus returns the paired difference of two scores of the same rows.
func (e Estimate) Minus(other Estimate) Estimate {
	return Estimate{
		Value:        e.Value - other.Value,
		Resampled:    floats.SubTo(make([]float64, resamples), e.Resampled, other.Resampled),
		Units:        min(e.Units, other.Units),
		seeds:        slices.Concat(e.seeds, other.seeds),
		isDifference: true,
	}
}

// Interval returns the ends of the 95% interval, which always contains the value.
func (e Estimate) Interval() (low, high float64) {
	least, most := 0.0, 100.0
	if e.isDifference {
		least = -100
	}

	sorted := slices.Sorted(slices.Values(e.Resampled))
	below := max(0, e.Value-stat.Quantile(tail, stat.LinInterp, sorted, nil))
	above := max(0, stat.Quantile(1-tail, stat.LinInterp, sorted, nil)-e.Value)
	const roundingError = 1e-9
	if sorted[resamples-1]-sorted[0] < roundingError {
		// If all rows agree, so do all resamples, but that is no certainty. This share of other rows
		// could have been missed (Clopper and Pearson).
		missed := 1 - math.Pow(tail, 1/float64(e.Units))
		below = missed * (e.Value - least)
		above = missed * (most - e.Value)
	}
	return max(least, e.Value-e.withSeeds(below)), min(most, e.Value+e.withSeeds(above))
}

// withSeeds widens one side of the rows' interval by the error of the seeds.
func (e Estimate) withSeeds(margin float64) float64 {
	rowError := margin / distuv.UnitNormal.Quantile(1-tail)
	variance := rowError * rowError
	var doubt float64
	for _, s := range e.seeds {
		variance += s.variance
		doubt += s.variance * s.variance / s.freedom
	}

	const normalFreedom = 1e4 // Beyond this, Student's t is the normal distribution to four digits.
	if doubt == 0 {
		return margin
	}
	t := distuv.StudentsT{Sigma: math.Sqrt(variance), Nu: min(variance*variance/doubt, normalFreedom)}
	return t.Quantile(1 - tail)
}
