package selftest

import (
	"errors"
	"math"
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// result is one output of an op.
type result struct {
	op     string
	values []float64
}

// tracer is an engine wrapper that records the outputs of ops.
type tracer struct {
	engine.Trainer
	results   []result
	reference []result // nil while the reference itself is recorded
}

// deviceFailure is the value of the panic with which a failed download ends the test. The model
// cannot see that error, and would continue on tensors that may have no memory.
type deviceFailure struct{ error }

// recoverDeviceFailure converts that panic to an error. It must be deferred.
func recoverDeviceFailure(err *error) {
	switch value := recover().(type) {
	case nil:
	case deviceFailure:
		*err = value.error
	default:
		panic(value)
	}
}

func (e *tracer) record(op string, outputs ...engine.Tensor) {
	for _, t := range outputs {
		values := make([]float64, t.Rows()*t.Cols())
		if err := e.Download(values, t); err != nil {
			panic(deviceFailure{err})
		}
		e.results = append(e.results, result{op, values})
	}
}

// recordAttention records the softmax denominators instead of their logarithms, which can be too
// close to zero for a relative comparison.
func (e *tracer) recordAttention(op string, out, lse engine.Tensor) {
	e.record(op, out, lse)
	values := e.results[len(e.results)-1].values
	for i, v := range values {
		values[i] = math.Exp(v)
	}
}

// zeroingWorkspace initializes tensors, because some ops write only part of their output.
type zeroingWorkspace struct {
	engine.Workspace
	engine engine.Engine
}

func (w zeroingWorkspace) Tensor(p engine.Precision, rows, cols int) engine.Tensor {
	t := w.Workspace.Tensor(p, rows, cols)
	w.engine.Zero(t)
	return t
}

func (e *tracer) NewWorkspace() engine.Workspace {
	return zeroingWorkspace{e.Trainer.NewWorkspace(), e}
}

// Argmax is checked against the engine's own logits. It then selects token 0, so that a near tie
// cannot make the engines decode different sequences.
func (e *tracer) Argmax(dst []int32, logits engine.Tensor) error {
	n := logits.Cols()
	values := make([]float64, len(dst)*n)
	if err := e.Trainer.Argmax(dst, logits); err != nil {
		return err
	}
	if err := e.Download(values, logits); err != nil {
		return err
	}

	for i, got := range dst {
		if row := values[i*n : (i+1)*n]; int(got) != slices.Index(row, slices.Max(row)) {
			return errors.New("the result of Argmax is not the largest logit")
		}
	}

	clear(dst)
	return nil
}

// ReLUForward continues from the reference's input. Otherwise, rounding could flip the sign of an
// input near zero and change the gradient by far more than the tolerance.
func (e *tracer) ReLUForward(y, x engine.Tensor, positive engine.Mask) {
	e.record("the input of ReLUForward", x)
	if e.reference != nil {
		var input []float32
		for _, v := range e.reference[len(e.results)-1].values {
			input = append(input, float32(v))
		}
		e.Upload(x, input)
	}
	e.Trainer.ReLUForward(y, x, positive)
	e.record("ReLUForward", y)
}

func (e *tracer) Scale(t engine.Tensor, s float64) {
	e.Trainer.Scale(t, s)
	e.record("Scale", t)
}

func (e *tracer) EmbedForward(dst engine.Tensor, table engine.Table, prompt engine.Tensor, ids engine.Index) {
	e.Trainer.EmbedForward(dst, table, prompt, ids)
	e.record("EmbedForward", dst)
}

func (e *tracer) EmbedBackward(dprompt, dx engine.Tensor, ids engine.Index) {
	e.Trainer.EmbedBackward(dprompt, dx, ids)
	e.record("EmbedBackward", dprompt)
}

func (e *tracer) GatherRows(dst, src engine.Tensor, rows engine.Index) {
	e.Trainer.GatherRows(dst, src, rows)
	e.record("GatherRows", dst)
}

func (e *tracer) ScatterRows(dst, src engine.Tensor, rows engine.Index) {
	e.Trainer.ScatterRows(dst, src, rows)
	e.record("ScatterRows", dst)
}

func (e *tracer) NormForward(y, r, x engine.Tensor, g engine.NormWeight, eps float64) {
	e.Trainer.NormForward(y, r, x, g, eps)
	e.record("NormForward", y, r)
}

func (e *tracer) AddNormForward(sum, y, r, x, delta engine.Tensor, g engine.NormWeight, eps float64) {
	e.Trainer.AddNormForward(sum, y, r, x, delta, g, eps)
	e.record("AddNormForward", sum, y, r)
}

func (e *tracer) NormBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight) {
	e.Trainer.NormBackward(dx, dy, x, r, g)
	e.record("NormBackward", dx)
}

func (e *tracer) LinearForward(y, x engine.Tensor, w engine.Linear) {
	e.Trainer.LinearForward(y, x, w)
	e.record("LinearForward", y)
}

func (e *tracer) LinearBackward(dx, dy engine.Tensor, w engine.Linear, accumulate bool) {
	e.Trainer.LinearBackward(dx, dy, w, accumulate)
	e.record("LinearBackward", dx)
}

func (e *tracer) Rotate(x, rotations engine.Tensor, inverse bool) {
	e.Trainer.Rotate(x, rotations, inverse)
	e.record("Rotate", x)
}

func (e *tracer) AttentionForward(out, lse, q, k, v engine.Tensor, seg engine.Segments, bias engine.Bias, heads int) {
	e.Trainer.AttentionForward(out, lse, q, k, v, seg, bias, heads)
	e.recordAttention("AttentionForward", out, lse)
}

func (e *tracer) AttentionBackward(
	dq, dk, dv, dout, out, lse, q, k, v engine.Tensor, seg engine.Segments, bias engine.Bias, heads int,
) {
	e.Trainer.AttentionBackward(dq, dk, dv, dout, out, lse, q, k, v, seg, bias, heads)
	e.record("AttentionBackward", dq, dk, dv)
}

func (e *tracer) MergeAttention(out, lse, otherOut, otherLSE engine.Tensor) {
	e.Trainer.MergeAttention(out, lse, otherOut, otherLSE)
	e.recordAttention("MergeAttention", out, lse)
}

func (e *tracer) ExpandHeads(y, x engine.Tensor, w engine.Heads) {
	e.Trainer.ExpandHeads(y, x, w)
	e.record("ExpandHeads", y)
}

func (e *tracer) ContractHeads(y, x engine.Tensor, w engine.Heads) {
	e.Trainer.ContractHeads(y, x, w)
	e.record("ContractHeads", y)
}

func (e *tracer) SharedAttentionForward(out, lse, q, kv engine.Tensor, seg engine.Segments) {
	e.Trainer.SharedAttentionForward(out, lse, q, kv, seg)
	e.recordAttention("SharedAttentionForward", out, lse)
}

func (e *tracer) SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv engine.Tensor, seg engine.Segments) {
	e.Trainer.SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv, seg)
	e.record("SharedAttentionBackward", dq, dkv)
}

func (e *tracer) ReLUBackward(dx, dy engine.Tensor, positive engine.Mask) {
	e.Trainer.ReLUBackward(dx, dy, positive)
	e.record("ReLUBackward", dx)
}

func (e *tracer) GatedGELUForward(y, x engine.Tensor) {
	e.Trainer.GatedGELUForward(y, x)
	e.record("GatedGELUForward", y)
}

func (e *tracer) GatedGELUBackward(dx, dy, x engine.Tensor) {
	e.Trainer.GatedGELUBackward(dx, dy, x)
	e.record("GatedGELUBackward", dx)
}

func (e *tracer) GatedSiLUForward(y, x engine.Tensor) {
	e.Trainer.GatedSiLUForward(y, x)
	e.record("GatedSiLUForward", y)
}

func (e *tracer) GatedSiLUBackward(dx, dy, x engine.Tensor) {
	e.Trainer.GatedSiLUBackward(dx, dy, x)
	e.record("GatedSiLUBackward", dx)
}

func (e *tracer) CrossEntropyForward(loss, lse, logits engine.Tensor, targets engine.Index) {
	e.Trainer.CrossEntropyForward(loss, lse, logits, targets)
	e.record("CrossEntropyForward", loss, lse)
}

func (e *tracer) CrossEntropyBackward(dlogits, logits, lse engine.Tensor, targets engine.Index) {
	e.Trainer.CrossEntropyBackward(dlogits, logits, lse, targets)
	e.record("CrossEntropyBackward", dlogits)
}

func (e *tracer) LinearWeightGradient(dw, dy, x engine.Tensor) {
	e.Trainer.LinearWeightGradient(dw, dy, x)
	e.record("LinearWeightGradient", dw)
}

func (e *tracer) NormWeightGradient(dg, dy, x, r engine.Tensor) {
	e.Trainer.NormWeightGradient(dg, dy, x, r)
	e.record("NormWeightGradient", dg)
}

func (e *tracer) AttentionBiasGradient(
	dbias, dout, out, lse, q, k, v engine.Tensor, seg engine.Segments, bias engine.Bias, heads int,
) {
	e.Trainer.AttentionBiasGradient(dbias, dout, out, lse, q, k, v, seg, bias, heads)
	e.record("AttentionBiasGradient", dbias)
}

func (e *tracer) LayerNormForward(
	y, c, r, x, delta engine.Tensor, g engine.NormWeight, b engine.Table, eps float64,
) {
	e.Trainer.LayerNormForward(y, c, r, x, delta, g, b, eps)
	e.record("LayerNormForward", y, c, r)
}

func (e *tracer) LayerNormBackward(ds, dy, c, r engine.Tensor, g engine.NormWeight) {
	e.Trainer.LayerNormBackward(ds, dy, c, r, g)
	e.record("LayerNormBackward", ds)
}

func (e *tracer) AddBias(y engine.Tensor, b engine.Table) {
	e.Trainer.AddBias(y, b)
	e.record("AddBias", y)
}

func (e *tracer) GELUForward(y, x engine.Tensor) {
	e.Trainer.GELUForward(y, x)
	e.record("GELUForward", y)
}

func (e *tracer) GELUBackward(dx, dy, x engine.Tensor) {
	e.Trainer.GELUBackward(dx, dy, x)
	e.record("GELUBackward", dx)
}
