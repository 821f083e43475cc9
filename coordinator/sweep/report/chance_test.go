package report

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"gonum.org/v1/gonum/floats"
	"gonum.org/v1/gonum/mat"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/bootstrap"
	"github.com/dptune/dpt/internal/testutil"
)

// simulatedSweep compares DPT and prompt tuning. A row's outcome follows from its difficulty for all
// methods, its difficulty for one, the run's seed, and the noise of an evaluation.
type simulatedSweep struct {
	tasks, seeds int
	evaluations  [2]int  // evaluations holds each method's number of them.
	advantage    float64 // advantage is DPT's, in about 20 points of accuracy.
	seedNoise    [2]float64
}

const simulatedRows = 100

// accuracies scores rows that are 0 or 1. Unlike a tally, it draws the resamples only once.
type accuracies struct {
	weights        *mat.Dense
	totals, unseen []float64
}

func newAccuracies() (a accuracies) {
	var all []float64
	for weights, unseen := range bootstrap.Resamples(simulatedRows) {
		all = append(all, weights...)
		a.totals = append(a.totals, (floats.Sum(weights)+unseen)/100)
		a.unseen = append(a.unseen, unseen)
	}
	a.weights = mat.NewDense(len(a.totals), simulatedRows, all)
	return a
}

func (a accuracies) score(r *finishedRun, right []float64) {
	var sums mat.VecDense
	sums.MulVec(a.weights, mat.NewVecDense(simulatedRows, right))
	e := bootstrap.Estimate{Value: floats.Sum(right), Low: sums.RawVector().Data}
	e.High = floats.AddTo(make([]float64, len(e.Low)), e.Low, a.unseen)
	floats.Div(e.Low, a.totals)
	floats.Div(e.High, a.totals)
	r.Metrics = dataset.Metrics{{Name: "accuracy", Value: e.Value}}
	r.estimates = func() map[string]bootstrap.Estimate { return map[string]bootstrap.Estimate{"accuracy": e} }
}

// hasWinner simulates one sweep with its test scores, and reports whether its main table has a star.
func (s simulatedSweep) hasWinner(random *rand.Rand, a accuracies) bool {
	add := func(base []float64, deviation float64) (sum []float64) {
		for _, v := range base {
			sum = append(sum, v+deviation*random.NormFloat64())
		}
		return sum
	}

	var found collection
	tests := map[*run.Run][]float64{}
	for task := range s.tasks {
		shared := add(make([]float64, 2*simulatedRows), 0.7) // The test rows follow the validation rows.
		for i, method := range []string{"dpt", "pt"} {
			own := add(shared, 0.5)
			for seed := range s.seeds {
				limit := 0.8 + s.seedNoise[i]*random.NormFloat64() + s.advantage*float64(1-i)
				best := make([]float64, 2*simulatedRows)
				for range s.evaluations[i] {
					right := add(own, 0.5)
					for row, difficulty := range right {
						right[row] = map[bool]float64{true: 1}[difficulty < limit]
					}
					if floats.Sum(right[:simulatedRows]) > floats.Sum(best[:simulatedRows]) {
						best = right
					}
				}

				r := simulatedRun(fmt.Sprint("task", task), method, seed, s.evaluations[i])
				a.score(r, best[:simulatedRows])
				tests[r.Run] = best[simulatedRows:]
				found.runs = append(found.runs, r)
			}
		}
	}

	g := newGrid(found)
	for _, c := range g.test.cells {
		for _, r := range c.runs {
			a.score(r, tests[r.Run])
		}
	}
	for _, v := range g.judgeTable(g.mainColumns()) {
		if v.winner != nil {
			return true
		}
	}
	return false
}

func simulatedRun(task, method string, seed, evaluations int) *finishedRun {
	f := &run.Run{AdapterStep: 9, EvalRowsDigest: task, Settings: &job.Settings{Task: task}}
	f.Spec = job.Spec{Task: task, Seed: uint64(seed), Steps: int64(evaluations), EvalEvery: 1, EvalSplit: "val"}
	f.Spec.Method = method
	f.Settings.Method = method
	return &finishedRun{
		Run: f, Evaluations: make([]outputs.EvalLine, 1), Test: &sweep.Scores{RowsDigest: "test of " + task},
	}
}

func (s simulatedSweep) winners(tables int) (n int) {
	random := rand.New(rand.NewPCG(1, 2))
	a := newAccuracies()
	for range tables {
		if s.hasWinner(random, a) {
			n++
		}
	}
	return n
}

func TestEqualMethodsRarelyGetAStar(t *testing.T) {
	testutil.Extended(t)
	const tables = 200
	for _, s := range []simulatedSweep{
		{tasks: 1, seeds: 2, evaluations: [2]int{1, 1}, seedNoise: [2]float64{0.3, 0.3}},
		{tasks: 1, seeds: 2, evaluations: [2]int{3, 3}, seedNoise: [2]float64{0.3, 0}},
		{tasks: 1, seeds: 10, evaluations: [2]int{10, 1}},
		{tasks: 4, seeds: 3, evaluations: [2]int{10, 1}, seedNoise: [2]float64{0.1, 0.1}},
		{tasks: 4, seeds: 3, evaluations: [2]int{1, 1}, seedNoise: [2]float64{0.3, 0.3}},
	} {
		winners := s.winners(tables)
		t.Logf("%+v: %d of %d", s, winners, tables)
		assert.LessOrEqual(t, winners, tables/20, "%+v", s)
	}
}

func TestABetterMethodGetsAStar(t *testing.T) {
	s := simulatedSweep{tasks: 1, seeds: 3, evaluations: [2]int{3, 3}, advantage: 1.2}
	assert.GreaterOrEqual(t, s.winners(20), 16)
}
