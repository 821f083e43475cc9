// Package bootstrap gives scores and their differences a 95% interval, which covers the choice of the
// scored rows and of the training seeds.
//
// A resample gives each row a random weight (Rubin's Bayesian bootstrap). Weights cannot produce an error
// that the rows lack, so each resample also has one unseen row. That is wrong for the interval's lower end,
// and right for its upper end. For a proportion, this is the interval of Clopper and Pearson, and for the
// difference of two it is as strict as McNemar's exact test.
//
// The weights depend only on the number of rows, so two scores of the same rows are paired without being
// computed together.
//
// The seeds are not resampled, because three of them are far too few for that. Their margin is that of
// Welch's test, and its square adds to that of the rows' margin (Banerjee).
package bootstrap

import (
	"cmp"
	"iter"
	"math"
	"math/rand/v2"
	"slices"

	"gonum.org/v1/gonum/floats"
	"gonum.org/v1/gonum/stat"
	"gonum.org/v1/gonum/stat/distuv"
)

const (
	// resamples puts an interval's ends within a few percent of its width of their limits.
	resamples = 2000
	// tail is the probability on each side of an interval.
	tail = 0.025
)

// Resamples yields, for each resample, the weights of the units, such as rows, and that of the unseen
// unit. A weight is 1 on average. It reuses the slice.
func Resamples(units int) iter.Seq2[[]float64, float64] {
	return func(yield func([]float64, float64) bool) {
		random := rand.New(rand.NewPCG(1, uint64(units)))
		weights := make([]float64, units)
		for _, i := range random.Perm(resamples) {
			for unit := range weights {
				weights[unit] = random.ExpFloat64()
			}
			// The unseen unit alone decides the interval of a perfect score, so its weights are evenly
			// spaced quantiles, which add no error.
			unseen := distuv.Exponential{Rate: 1}.Quantile((float64(i) + 0.5) / resamples)
			if !yield(weights, unseen) {
				return
			}
		}
	}
}

// Estimate is a percentage, or the difference of two, with what is known of its error.
type Estimate struct {
	Value float64
	// Low and High hold the value on each of [Resamples], if the unseen unit is wrong and if it is right.
	Low, High []float64
	// Withheld, if set, says why no interval would be reliable. Low and High are then ignored.
	Withheld string

	seeds        []seedError
	isDifference bool
}

// seedError is the variance of a mean over seeds, which is estimated with some degrees of freedom.
type seedError struct{ variance, freedom float64 }

// Mean returns the mean of a fixed, non-empty list of scores on different rows, such as those of several
// tasks. Two tasks of one size have the same weights, so their errors could cancel. Each score therefore
// starts at another resample.
func Mean(list ...Estimate) Estimate {
	list = slices.Clone(list)
	for i, e := range list {
		if start := i % resamples; e.Withheld == "" {
			list[i].Low = slices.Concat(e.Low[start:], e.Low[:start])
			list[i].High = slices.Concat(e.High[start:], e.High[:start])
		}
	}
	return pairedMean(list)
}

// pairedMean returns the mean of the scores in each resample.
func pairedMean(list []Estimate) Estimate {
	n := float64(len(list))
	mean := Estimate{Low: make([]float64, resamples), High: make([]float64, resamples)}
	for _, e := range list {
		mean.Value += e.Value / n
		mean.Withheld = cmp.Or(mean.Withheld, e.Withheld)
		if e.Withheld != "" {
			continue
		}
		floats.AddScaled(mean.Low, 1/n, e.Low)
		floats.AddScaled(mean.High, 1/n, e.High)
		for _, s := range e.seeds {
			mean.seeds = append(mean.seeds, seedError{s.variance / (n * n), s.freedom})
		}
	}
	return mean
}

// OverSeeds returns the expected score of a method, given that of each seed on the same rows. With one
// seed, the interval covers only the rows.
func OverSeeds(list ...Estimate) Estimate {
	mean := pairedMean(list)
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
	difference := Estimate{
		Value:        e.Value - other.Value,
		Withheld:     cmp.Or(e.Withheld, other.Withheld),
		seeds:        slices.Concat(e.seeds, other.seeds),
		isDifference: true,
	}
	if difference.Withheld == "" {
		difference.Low = floats.SubTo(make([]float64, resamples), e.Low, other.High)
		difference.High = floats.SubTo(make([]float64, resamples), e.High, other.Low)
	}
	return difference
}

// Interval returns the ends of the 95% interval, which always contains the value. They are NaN if it is
// withheld.
func (e Estimate) Interval() (low, high float64) { return e.JointInterval(1) }

// JointInterval is like Interval, but so wide that n such intervals all cover with a probability of 95%
// (Bonferroni).
func (e Estimate) JointInterval(n int) (low, high float64) {
	if e.Withheld != "" {
		return math.NaN(), math.NaN()
	}
	least, most := 0.0, 100.0
	if e.isDifference {
		least = -100
	}

	quantile := func(p float64, values []float64) float64 {
		return stat.Quantile(p, stat.Empirical, slices.Sorted(slices.Values(values)), nil)
	}
	below := e.widen(max(0, e.Value-quantile(tail, e.Low)), n)
	above := e.widen(max(0, quantile(1-tail, e.High)-e.Value), n)
	return max(least, e.Value-below), min(most, e.Value+above)
}

// widen adds the error of the seeds to one side of the rows' interval, and makes it one of n.
func (e Estimate) widen(margin float64, n int) float64 {
	p := 1 - tail/float64(n)
	margin *= distuv.UnitNormal.Quantile(p) / distuv.UnitNormal.Quantile(1-tail)

	var variance, doubt float64
	for _, s := range e.seeds {
		variance += s.variance
		doubt += s.variance * s.variance / s.freedom
	}
	if doubt == 0 {
		return margin
	}
	// The rows lend the seeds no degrees of freedom, or two seeds that agree by chance would look certain.
	ofSeeds := distuv.StudentsT{Sigma: math.Sqrt(variance), Nu: variance * variance / doubt}
	return math.Hypot(margin, ofSeeds.Quantile(p))
}
