package enginetest

import (
	"math"
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/engine"
)

// Deep checks the accuracy of long reductions. The gradient through T5's output projection sums
// 32,128 terms, for which naive float32 summation has a relative error of 2e-6 to 4e-6. The
// operands are exact in bfloat16, so the same bound applies to both dtypes.
func Deep(t *testing.T, open func(threads int) engine.Engine) {
	const bound = 1e-6
	s := &suite{open: open}
	problem := deepProblem()
	got := problem.gradients(t, s.engine(t, 2))
	problem.solveOnce.Do(func() { problem.want = problem.gradients(t, reference(t)) })

	for i, kind := range []string{"overwritten", "accumulated"} {
		assert.LessOrEqualf(t, distance(got[i], problem.want[i]), bound,
			"%s: the relative error of the gradient through %d outputs", kind, deepOut)
	}
}

const deepIn, deepOut, deepRows = 96, 32128, 70

// reduction holds the operands of [Deep] and the reference engine's result.
type reduction struct {
	weights, dy, initial []float32

	solveOnce sync.Once
	want      [2][]float64
}

// deepProblem is shared by all modes of an engine, because its reference takes longer than they do.
var deepProblem = sync.OnceValue(func() *reduction {
	r := rand.New(rand.NewPCG(1, 2))
	operand := func(n int) []float32 {
		x := make([]float32, n)
		for i := range x {
			x[i] = math.Float32frombits(math.Float32bits(float32(r.NormFloat64())) &^ 0xffff)
		}
		return x
	}

	return &reduction{
		weights: operand(deepOut * deepIn),
		dy:      operand(deepRows * deepOut),
		initial: operand(deepRows * deepIn),
	}
})

// gradients returns the gradient of the input, alone and added to the initial values.
func (r *reduction) gradients(t *testing.T, e engine.Engine) [2][]float64 {
	l := must(e.NewLinear(engine.LinearSpec{In: deepIn, Weights: [][]float32{r.weights}}))
	ws := e.NewWorkspace()
	dy := upload(e, ws, engine.Wide, r.dy, deepRows, deepOut)
	dx := ws.Tensor(engine.Wide, deepRows, deepIn)
	sum := upload(e, ws, engine.Wide, r.initial, deepRows, deepIn)
	e.LinearBackward(dx, dy, l, false)
	e.LinearBackward(sum, dy, l, true)
	return [2][]float64{download(t, e, dx), download(t, e, sum)}
}

// distance is the norm of got − want relative to want's.
func distance(got, want []float64) float64 {
	var diff, norm float64
	for i, w := range want {
		diff += (got[i] - w) * (got[i] - w)
		norm += w * w
	}
	return math.Sqrt(diff / norm)
}
