package meter

import (
	"time"

	"github.com/dptune/dpt/model/engine"
)

// This file wraps the ops of engine.Trainer. They panic if the wrapped engine does not implement
// it.

var _ engine.Trainer = (*Engine)(nil)

func trainer(m *Engine) engine.Trainer { return m.Engine.(engine.Trainer) }

func (m *Engine) LinearWeightGradient(dw, dy, x engine.Tensor) {
	defer m.record(Linear, 2*float64(dy.Rows())*float64(dw.Rows())*float64(dw.Cols()), time.Now())
	trainer(m).LinearWeightGradient(dw, dy, x)
}

func (m *Engine) NormWeightGradient(dg, dy, x, r engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	trainer(m).NormWeightGradient(dg, dy, x, r)
}

func (m *Engine) AttentionBiasGradient(
	dbias, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	bias engine.Bias,
	heads int,
) {
	defer m.record(Attention, 2*2*m.work[seg]*float64(q.Cols()), time.Now()) // scores and their gradients
	trainer(m).AttentionBiasGradient(dbias, dout, out, lse, q, k, v, seg, bias, heads)
}

func (m *Engine) SetLinear(w engine.Linear, weights ...[]float32) error {
	return trainer(m).SetLinear(w, weights...)
}

func (m *Engine) SetTable(t engine.Table, w []float32) error { return trainer(m).SetTable(t, w) }

func (m *Engine) SetNormWeight(g engine.NormWeight, w []float32) error {
	return trainer(m).SetNormWeight(g, w)
}

func (m *Engine) SetBias(b engine.Bias, values []float32) error {
	return trainer(m).SetBias(b, values)
}
