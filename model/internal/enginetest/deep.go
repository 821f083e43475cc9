package enginetest

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/model/engine"
)

// Deep checks the accuracy of long reductions. The gradient through T5's output projection sums
// 32,128 terms, for which naive float32 summation has a relative error of 2e-6 to 4e-6. The
// operands are exact in bfloat16, so the same bound applies to both dtypes.
func Deep(t *testing.T, open func(threads int) engine.Engine) {
	const in, out, rows, bound = 96, 32128, 70, 1e-6
	r := rand.New(rand.NewPCG(1, 2))
	operand := func(n int) []float32 {
		x := make([]float32, n)
		for i := range x {
			x[i] = math.Float32frombits(math.Float32bits(float32(r.NormFloat64())) &^ 0xffff)
		}
		return x
	}

	w := operand(out * in)
	dy := operand(rows * out)
	wide := operand(rows * in)
	run := func(e engine.Engine) [2][]float64 {
		l := must(e.NewLinear(engine.LinearSpec{In: in, Weights: [][]float32{w}}))
		ws := e.NewWorkspace()
		dyt := upload(e, ws, engine.Wide, dy, rows, out)
		dx := ws.Tensor(engine.Wide, rows, in)
		acc := upload(e, ws, engine.Wide, wide, rows, in)
		e.LinearBackward(dx, dyt, l, false)
		e.LinearBackward(acc, dyt, l, true)
		return [2][]float64{download(t, e, dx), download(t, e, acc)}
	}

	s := &suite{open: open}
	got := run(s.engine(t, 2))
	want := run(reference(t))
	for i := range want {
		assert.LessOrEqualf(t, distance(got[i], want[i]), bound,
			"%s: the relative error of the gradient through %d outputs", []string{"overwritten", "accumulated"}[i], out)
	}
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
