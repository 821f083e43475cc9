//go:build gpu && cgo

package cuda

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/internal/selftest"
)

func TestFusedOpsHaveTheBitsOfTheirDecompositions(t *testing.T) {
	const rows, in, out = 150, 72, 9
	spans := []engine.Span{{Start: 0, Len: 1}, {Start: 1, Len: 70}, {Start: 75, Len: 75}}
	terms := []engine.Term{{Span: spans[0], Sum: 0}, {Span: spans[1], Sum: 2}, {Span: spans[2], Sum: 3}}

	eachType(t, func(t *testing.T, e *Engine) {
		run := func(through engine.Trainer) (results []any) {
			r := rand.New(rand.NewPCG(1, 2))
			ws := e.NewWorkspace()
			random := func(p engine.Precision, rows, cols int) engine.Tensor {
				x := ws.Tensor(p, rows, cols)
				e.Upload(x, normal(r, rows*cols))
				return x
			}
			x := random(engine.Wide, rows, in)

			dw := random(engine.Wide, 4*out, in)
			engine.LinearWeightGradients(through, ws, dw, random(engine.Narrow, rows, out), x, terms)

			means := make([]float64, len(spans)*in)
			require.NoError(t, engine.DownloadMeans(through, ws, means, x, spans))

			g, err := e.NewNormWeight(normal(r, in))
			require.NoError(t, err)
			w, err := e.NewLinear(engine.LinearSpec{In: out, Weights: [][]float32{normal(r, in*out)}})
			require.NoError(t, err)
			dx, next := random(engine.Wide, rows, in), ws.Tensor(engine.Wide, rows, out)
			dy, scales := random(engine.Wide, rows, in), random(engine.Wide, rows, 1)
			e.LinearBackward(next, engine.NormBackwardOperand(through, ws, dx, dy, x, scales, g), w, false)

			return []any{download(t, e, dw), means, download(t, e, dx), download(t, e, next)}
		}
		assert.Equal(t, run(struct{ engine.Trainer }{e}), run(e))
	})
}

func TestSumHasTheBitsOfTheHost(t *testing.T) {
	assert.NoError(t, selftest.CheckSum(mustOpen(t, Options{}), 70))
}
