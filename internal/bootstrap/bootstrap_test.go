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
type scorer struct {
	weights        *mat.Dense
	totals, unseen []float64
}

func newScorer(rows int) (s scorer) {
	var all []float64
	for weights, unseen := range Resamples(rows) {
		all = append(all, weights...)
		s.totals = append(s.totals, floats.Sum(weights)+unseen)
		s.unseen = append(s.unseen, unseen)
	}
	s.weights = mat.NewDense(resamples, rows, all)
	return s
}

// accuracy returns the score of rows that are each 0 or 1.
func (s scorer) accuracy(right []float64) Estimate {
	var sums mat.VecDense
	sums.MulVec(s.weights, mat.NewVecDense(len(right), right))
	e := Estimate{Value: 100 * floats.Sum(right) / float64(len(right))}
	for i, sum := range sums.RawVector().Data {
		e.Low = append(e.Low, 100*sum/s.totals[i])
		e.High = append(e.High, 100*(sum+s.unseen[i])/s.totals[i])
	}
	return e
}

func rightOf(right, rows int) []float64 {
	return append(slices.Repeat([]float64{1}, right), make([]float64, rows-right)...)
}

// The interval of a proportion is that of Clopper and Pearson, within 5% of its width.
func TestIntervalOfOneScore(t *testing.T) {
	for _, c := range []struct{ right, rows float64 }{{430, 500}, {29, 31}, {30, 31}, {31, 31}, {0, 31}, {5, 8}} {
		wantLow, wantHigh := 0.0, 100.0
		if c.right > 0 {
			wantLow = 100 * distuv.Beta{Alpha: c.right, Beta: c.rows - c.right + 1}.Quantile(tail)
		}
		if c.right < c.rows {
			wantHigh = 100 * distuv.Beta{Alpha: c.right + 1, Beta: c.rows - c.right}.Quantile(1-tail)
		}

		low, high := newScorer(int(c.rows)).accuracy(rightOf(int(c.right), int(c.rows))).Interval()
		assert.InDelta(t, wantLow, low, 0.05*(wantHigh-wantLow), "%v", c)
		assert.InDelta(t, wantHigh, high, 0.05*(wantHigh-wantLow), "%v", c)
	}
}

// McNemar's exact test gives p = 0.125 for four differing rows, and 0.016 for seven.
func TestFewDifferingRowsProveNothing(t *testing.T) {
	s := newScorer(100)
	for differing, want := range map[int]bool{4: false, 7: true} {
		low, _ := s.accuracy(rightOf(80+differing, 100)).Minus(s.accuracy(rightOf(80, 100))).Interval()
		assert.Equal(t, want, low > 0, differing)
	}
}

// Files are often sorted by label, so two tasks may fail on opposite rows.
func TestErrorsOfTwoTasksDoNotCancel(t *testing.T) {
	s := newScorer(100)
	opposite := rightOf(50, 100)
	slices.Reverse(opposite)
	low, high := Mean(s.accuracy(rightOf(50, 100)), s.accuracy(opposite)).Interval()
	assert.InDelta(t, 42.9, low, 1, "the interval of 100 in 200")
	assert.InDelta(t, 57.1, high, 1)
}

func TestAWithheldIntervalSpreads(t *testing.T) {
	known := newScorer(8).accuracy(rightOf(5, 8))
	difference := known.Minus(OverSeeds(known, Estimate{Value: 37.5, Withheld: "why"}))
	low, _ := difference.Interval()
	assert.InDelta(t, 12.5, difference.Value, 1e-9)
	assert.Equal(t, "why", difference.Withheld)
	assert.True(t, math.IsNaN(low))
}

// If the rows leave no doubt, the interval is that of scipy.stats.ttest_ind(equal_var=False).
func TestSeedsAloneGiveWelchsInterval(t *testing.T) {
	overSeeds := func(values ...float64) Estimate {
		var list []Estimate
		for _, v := range values {
			certain := slices.Repeat([]float64{v}, resamples)
			list = append(list, Estimate{Value: v, Low: certain, High: certain})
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
		assert.LessOrEqual(t, shares[0]+shares[1], 0.05, "%+v", s)
	}
}

func TestTenPointsOn500RowsAreFound(t *testing.T) {
	shares := study{rows: 500, seeds: 3, seedPoints: 1, rowNoise: 0.2}.winners(100, 85, 75)
	t.Logf("%.3f", shares)
	assert.GreaterOrEqual(t, shares[0], 0.95)
	assert.Zero(t, shares[1])
}
