package meter

import (
	"time"

	"github.com/dptune/dpt/model/engine"
)

// This file wraps the ops of engine.Engine.

func (m *Engine) Upload(dst engine.Tensor, src []float32) {
	defer m.record(Other, 0, time.Now())
	m.Engine.Upload(dst, src)
}

func (m *Engine) DownloadFloat32(dst []float32, src engine.Tensor) error {
	began := time.Now()
	err := m.Engine.DownloadFloat32(dst, src)
	m.record(Other, 0, began)
	return err
}

func (m *Engine) Download(dst []float64, src engine.Tensor) error {
	began := time.Now()
	err := m.Engine.Download(dst, src)
	m.record(Other, 0, began)
	return err
}

func (m *Engine) Zero(t engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.Zero(t)
}

func (m *Engine) Scale(t engine.Tensor, s float64) {
	defer m.record(Other, 0, time.Now())
	m.Engine.Scale(t, s)
}

func (m *Engine) EmbedForward(dst engine.Tensor, table engine.Table, prompt engine.Tensor, ids engine.Index) {
	defer m.record(Other, 0, time.Now())
	m.Engine.EmbedForward(dst, table, prompt, ids)
}

func (m *Engine) EmbedBackward(dprompt, dx engine.Tensor, ids engine.Index) {
	defer m.record(Other, 0, time.Now())
	m.Engine.EmbedBackward(dprompt, dx, ids)
}

func (m *Engine) GatherRows(dst, src engine.Tensor, rows engine.Index) {
	defer m.record(Other, 0, time.Now())
	m.Engine.GatherRows(dst, src, rows)
}

func (m *Engine) ScatterRows(dst, src engine.Tensor, rows engine.Index) {
	defer m.record(Other, 0, time.Now())
	m.Engine.ScatterRows(dst, src, rows)
}

func (m *Engine) NormForward(y, r, x engine.Tensor, g engine.NormWeight, eps float64) {
	defer m.record(Other, 0, time.Now())
	m.Engine.NormForward(y, r, x, g, eps)
}

func (m *Engine) AddNormForward(sum, y, r, x, delta engine.Tensor, g engine.NormWeight, eps float64) {
	defer m.record(Other, 0, time.Now())
	m.Engine.AddNormForward(sum, y, r, x, delta, g, eps)
}

func (m *Engine) NormBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight) {
	defer m.record(Other, 0, time.Now())
	m.Engine.NormBackward(dx, dy, x, r, g)
}

func (m *Engine) LinearForward(y, x engine.Tensor, w engine.Linear) {
	began := time.Now()
	m.Engine.LinearForward(y, x, w)
	kind := m.kindOf(x)
	flops := m.linear(kind, x, y, w, false, false)
	m.record(kind, flops, began)
}

func (m *Engine) LinearBackward(dx, dy engine.Tensor, w engine.Linear, accumulate bool) {
	began := time.Now()
	m.Engine.LinearBackward(dx, dy, w, accumulate)
	kind := m.kindOf(dy)
	flops := m.linear(kind, dx, dy, w, true, accumulate)
	m.record(kind, flops, began)
}

func (m *Engine) AttentionForward(out, lse, q, k, v engine.Tensor, seg engine.Segments, bias engine.Bias, heads int) {
	defer m.record(Attention, 2*2*m.work[seg]*float64(q.Cols()), time.Now())
	m.Engine.AttentionForward(out, lse, q, k, v, seg, bias, heads)
}

func (m *Engine) AttentionBackward(
	dq, dk, dv, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	bias engine.Bias,
	heads int,
) {
	defer m.record(Attention, 5*2*m.work[seg]*float64(q.Cols()), time.Now())
	m.Engine.AttentionBackward(dq, dk, dv, dout, out, lse, q, k, v, seg, bias, heads)
}

func (m *Engine) MergeAttention(out, lse, otherOut, otherLSE engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.MergeAttention(out, lse, otherOut, otherLSE)
}

func (m *Engine) ExpandHeads(y, x engine.Tensor, w engine.Heads) {
	defer m.record(Linear, 2*float64(x.Rows())*float64(w.Heads()*w.Dim()*w.In()), time.Now())
	m.Engine.ExpandHeads(y, x, w)
}

func (m *Engine) ContractHeads(y, x engine.Tensor, w engine.Heads) {
	defer m.record(Linear, 2*float64(y.Rows())*float64(w.Heads()*w.Dim()*w.In()), time.Now())
	m.Engine.ContractHeads(y, x, w)
}

func (m *Engine) SharedAttentionForward(out, lse, q, kv engine.Tensor, seg engine.Segments) {
	defer m.record(Attention, 2*2*m.work[seg]*float64(q.Cols()), time.Now())
	m.Engine.SharedAttentionForward(out, lse, q, kv, seg)
}

func (m *Engine) SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv engine.Tensor, seg engine.Segments) {
	defer m.record(Attention, 5*2*m.work[seg]*float64(q.Cols()), time.Now())
	m.Engine.SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv, seg)
}

func (m *Engine) ReLUForward(y, x engine.Tensor, positive engine.Mask) {
	defer m.record(Other, 0, time.Now())
	m.Engine.ReLUForward(y, x, positive)
	m.rectified = y
}

func (m *Engine) ReLUBackward(dx, dy engine.Tensor, positive engine.Mask) {
	defer m.record(Other, 0, time.Now())
	m.Engine.ReLUBackward(dx, dy, positive)
	m.rectified = dx
}

func (m *Engine) GatedGELUForward(y, x engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.GatedGELUForward(y, x)
}

func (m *Engine) GatedGELUBackward(dx, dy, x engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.GatedGELUBackward(dx, dy, x)
}

func (m *Engine) GatedSiLUForward(y, x engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.GatedSiLUForward(y, x)
}

func (m *Engine) GatedSiLUBackward(dx, dy, x engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.GatedSiLUBackward(dx, dy, x)
}

func (m *Engine) CrossEntropyForward(loss, lse, logits engine.Tensor, targets engine.Index) {
	defer m.record(Other, 0, time.Now())
	m.Engine.CrossEntropyForward(loss, lse, logits, targets)
}

func (m *Engine) CrossEntropyBackward(dlogits, logits, lse engine.Tensor, targets engine.Index) {
	defer m.record(Other, 0, time.Now())
	m.Engine.CrossEntropyBackward(dlogits, logits, lse, targets)
}

func (m *Engine) Argmax(dst []int32, logits engine.Tensor) error {
	began := time.Now()
	err := m.Engine.Argmax(dst, logits)
	m.record(Other, 0, began)
	return err
}

func (m *Engine) Choose(dst []engine.Candidate, logits engine.Tensor, rows []engine.Choice) error {
	defer m.record(Other, 0, time.Now())
	return m.Engine.Choose(dst, logits, rows)
}

func (m *Engine) LayerNormForward(
	y, c, r, x, delta engine.Tensor, g engine.NormWeight, b engine.Table, eps float64,
) {
	defer m.record(Other, 0, time.Now())
	m.Engine.LayerNormForward(y, c, r, x, delta, g, b, eps)
}

func (m *Engine) LayerNormBackward(ds, dy, c, r engine.Tensor, g engine.NormWeight) {
	defer m.record(Other, 0, time.Now())
	m.Engine.LayerNormBackward(ds, dy, c, r, g)
}

func (m *Engine) AddBias(y engine.Tensor, b engine.Table) {
	defer m.record(Other, 0, time.Now())
	m.Engine.AddBias(y, b)
}

func (m *Engine) Rotate(x, rotations engine.Tensor, inverse bool) {
	defer m.record(Other, 0, time.Now())
	m.Engine.Rotate(x, rotations, inverse)
}

func (m *Engine) GELUForward(y, x engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.GELUForward(y, x)
}

func (m *Engine) GELUBackward(dx, dy, x engine.Tensor) {
	defer m.record(Other, 0, time.Now())
	m.Engine.GELUBackward(dx, dy, x)
}
