package bootstrap

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"gonum.org/v1/gonum/floats"
	"gonum.org/v1/gonum/mat"
	"gonum.org/v1/gonum/stat/distuv"
)

// scorer computes accuracies on a fixed number of rows. It draws the resamples only once.
type scorer struct{ counts *mat.Dense }

func newScorer(rows int) scorer {
	var counts []float64
	for resample := range Resamples(rows) {
		counts = append(counts, resample...)
	}
	return scorer{mat.NewDense(resamples, rows, counts)}
}

// accuracy returns the score of rows that are each 0 or 1.
func (s scorer) accuracy(right []float64) Estimate {
	n := len(right)
	var scores mat.VecDense
	scores.MulVec(s.counts, mat.NewVecDense(n, right))
	scores.ScaleVec(100/float64(n), &scores)
	return Estimate{Value: 100 * floats.Sum(right) / float64(n), Resampled: scores.RawVector().Data, Units: n}
}

func rightOf(right, rows int) []float64 {
	return append(slices.Repeat([]float64{1}, right), make([]float64, rows-right)...)
}

func TestIntervalOfOneScore(t *testing.T) {
	for _, c := range []struct {
		right, rows      int
		low, high, delta float64
	}{
		{430, 500, 82.8, 89.0, 0.21}, // These are the quantiles of the binomial distribution.
		{29, 31, 83.87, 100, 0.01},
		{31, 31, 88.78, 100, 0.01}, // These are the intervals of scipy.stats.binomtest.
		{0, 31, 0, 11.22, 0.01},
	} {
		low, high := newScorer(c.rows).accuracy(rightOf(c.right, c.rows)).Interval()
		assert.InDelta(t, c.low, low, c.delta, "%d of %d", c.right, c.rows)
		assert.InDelta(t, c.high, high, c.delta, "%d of %d", c.right, c.rows)
	}
}

// If the rows leave no doubt, the interval is that of scipy.stats.ttest_ind(equal_var=False).
func TestSeedsAloneGiveWelchsInterval(t *testing.T) {
	overSeeds := func(values ...float64) Estimate {
		var list []Estimate
		for _, v := range values {
			list = append(list, Estimate{Value: v, Resampled: slices.Repeat([]float64{v}, resamples), Units: 1e9})
		}
		return OverSeeds(list...)
	}
	low, high := overSeeds(89.6, 89.4, 82.4).Minus(overSeeds(88.4, 84.2, 86.8)).Interval()
	assert.InDelta(t, -7.818, low, 0.001)
	assert.InDelta(t, 9.1515, high, 0.001)
}

// study simulates two methods. A row has a difficulty for both, and a further one for each. A seed
// shifts the accuracy, and changes the outcome of the rows that are near its limit.
type study struct {
	rows, seeds int
	seedPoints  float64 // seedPoints is the standard deviation of a seed's accuracy.
	rowNoise    float64 // rowNoise is the share of a row's variance that each seed draws again.
}

// winners returns the share of comparisons in which the first and the second method win.
func (s study) winners(comparisons int, first, second float64) (shares [2]float64) {
	random := rand.New(rand.NewPCG(1, 2))
	scorer := newScorer(s.rows)
	draw := func(variance float64, base []float64) []float64 {
		normal := distuv.Normal{Sigma: math.Sqrt(variance), Src: random}
		values := slices.Clone(base)
		for i := range values {
			values[i] += normal.Rand()
		}
		return values
	}

	for range comparisons {
		shared := draw(0.5, make([]float64, s.rows))
		method := func(accuracy float64) Estimate {
			own := draw(0.5-s.rowNoise, shared)
			var seeds []Estimate
			for range s.seeds {
				limit := distuv.UnitNormal.Quantile((accuracy + s.seedPoints*random.NormFloat64()) / 100)
				right := make([]float64, s.rows)
				for i, difficulty := range draw(s.rowNoise, own) {
					if difficulty < limit {
						right[i] = 1
					}
				}
				seeds = append(seeds, scorer.accuracy(right))
			}
			return OverSeeds(seeds...)
		}

		low, high := method(first).Minus(method(second)).Interval()
		if low > 0 {
			shares[0] += 1 / float64(comparisons)
		} else if high < 0 {
			shares[1] += 1 / float64(comparisons)
		}
	}
	return shares
}

func TestEqualMethodsRarelyHaveAWinner(t *testing.T) {
	for _, s := range []study{
		{rows: 31, seeds: 3}, // All seeds agree.
		{rows: 31, seeds: 3, seedPoints: 2, rowNoise: 0.2},
		{rows: 200, seeds: 2, seedPoints: 4, rowNoise: 0.1},
		{rows: 200, seeds: 3, seedPoints: 4, rowNoise: 0.1},
	} {
		shares := s.winners(500, 80, 80)
		t.Logf("%+v: %.3f", s, shares)
		assert.LessOrEqual(t, shares[0]+shares[1], 0.07, "%+v", s)
	}
}

func TestTenPointsOn500RowsAreFound(t *testing.T) {
	shares := study{rows: 500, seeds: 3, seedPoints: 1, rowNoise: 0.2}.winners(100, 85, 75)
	t.Logf("%.3f", shares)
	assert.GreaterOrEqual(t, shares[0], 0.95)
	assert.Zero(t, shares[1])
}
