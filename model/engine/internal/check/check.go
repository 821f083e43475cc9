// Package check validates operands against the contract of [engine.Engine], for all engines. A
// function without an error result panics, because a wrong shape is a programming error.
package check

import (
	"fmt"
	"math"

	"github.com/dptune/dpt/model/engine"
)

// Shape requires t, the named operand of op, to be rows × cols.
func Shape(op, name string, t engine.Tensor, rows, cols int) {
	if t.Rows() != rows || t.Cols() != cols {
		panic(fmt.Sprintf("engine: %s: %s is %d×%d, want %d×%d", op, name, t.Rows(), t.Cols(), rows, cols))
	}
}

// Same requires the others to have the shape of t.
func Same(op string, t engine.Tensor, others ...engine.Tensor) {
	for _, other := range others {
		Shape(op, "an operand", other, t.Rows(), t.Cols())
	}
}

// Elements requires t to have n elements.
func Elements(op string, t engine.Tensor, n int) {
	if n != t.Rows()*t.Cols() {
		panic(fmt.Sprintf("engine: %s: %d elements for %d×%d", op, n, t.Rows(), t.Cols()))
	}
}

// Index requires n IDs in [from, to).
func Index(op string, ids []int32, n, from, to int) {
	if len(ids) != n {
		panic(fmt.Sprintf("engine: %s: index of %d, want %d", op, len(ids), n))
	}
	for i, id := range ids {
		if int(id) < from || int(id) >= to {
			panic(fmt.Sprintf("engine: %s: index %d is %d, want one in [%d, %d)", op, i, id, from, to))
		}
	}
}

// View requires a block to lie within t.
func View(t engine.Tensor, row, rows, col, cols int) {
	if row < 0 || rows < 0 || row+rows > t.Rows() || col < 0 || cols < 0 || col+cols > t.Cols() {
		panic(fmt.Sprintf("engine: view of rows %d+%d and columns %d+%d in %d×%d",
			row, rows, col, cols, t.Rows(), t.Cols()))
	}
}

// Rows requires part to hold the rows of whole that ids name.
func Rows(op string, part, whole engine.Tensor, ids []int32) {
	Shape(op, "the selection", part, len(ids), whole.Cols())
	Index(op, ids, part.Rows(), 0, whole.Rows())
}

// EmbedForward checks the operands of that op.
func EmbedForward(dst engine.Tensor, table engine.Table, prompt engine.Tensor, ids []int32) {
	const op = "EmbedForward"
	promptRows := 0
	if prompt != nil {
		promptRows = prompt.Rows()
		Shape(op, "prompt", prompt, promptRows, table.Cols())
	}
	Shape(op, "dst", dst, len(ids), table.Cols())
	Index(op, ids, dst.Rows(), -promptRows, table.Rows())
}

// EmbedBackward checks the operands of that op.
func EmbedBackward(dprompt, dx engine.Tensor, ids []int32) {
	Shape("EmbedBackward", "dx", dx, len(ids), dprompt.Cols())
	Index("EmbedBackward", ids, dx.Rows(), -dprompt.Rows(), math.MaxInt) // The op skips the table's rows.
}

// Norm requires x [n, heads·e], r [n, heads], and others like x, for a weight of e elements.
func Norm(op string, x, r engine.Tensor, g engine.NormWeight, heads int, others ...engine.Tensor) {
	Shape(op, "x", x, x.Rows(), heads*g.Len())
	Shape(op, "r", r, x.Rows(), heads)
	Same(op, x, others...)
}

// Linear requires x [n, in] and y [n, out].
func Linear(op string, x, y engine.Tensor, w engine.Linear) {
	Shape(op, "the input", x, x.Rows(), w.In())
	Shape(op, "the output", y, x.Rows(), w.Out())
}

// Heads requires joined [n, heads·d] and perHead [n·heads, in].
func Heads(op string, joined, perHead engine.Tensor, w engine.Heads) {
	Shape(op, "the concatenated-heads tensor", joined, joined.Rows(), w.Heads()*w.Dim())
	Shape(op, "the row-per-head tensor", perHead, joined.Rows()*w.Heads(), w.In())
}

// Gated requires the inputs of a gated activation to be twice as wide as its output y.
func Gated(op string, y engine.Tensor, inputs ...engine.Tensor) {
	for _, x := range inputs {
		Shape(op, "the input", x, y.Rows(), 2*y.Cols())
	}
}

// CrossEntropy requires an element of lse and a column of the logits for each of their rows.
func CrossEntropy(op string, logits, lse engine.Tensor, targets []int32) {
	Shape(op, "lse", lse, logits.Rows(), 1)
	Index(op, targets, logits.Rows(), 0, logits.Cols())
}

// Argmax checks the operands of that op.
func Argmax(dst []int32, logits engine.Tensor) {
	Shape("Argmax", "logits", logits, len(dst), max(1, logits.Cols()))
}

// Choose checks the operands of that op.
func Choose(dst []engine.Candidate, logits engine.Tensor, rows []engine.Choice) {
	Shape("Choose", "logits", logits, len(rows), max(1, logits.Cols()))
	total := 0
	for i, c := range rows {
		Index("Choose", c.Forbidden, len(c.Forbidden), 0, logits.Cols())
		Index("Choose", c.Penalized, len(c.Penalized), 0, logits.Cols())
		if c.Draw == nil && c.Best < 1 {
			panic(fmt.Sprintf("engine: Choose: row %d asks for %d candidates, want at least 1", i, c.Best))
		}
		total += c.Candidates()
	}
	if len(dst) != total {
		panic(fmt.Sprintf("engine: Choose: room for %d candidates, want %d", len(dst), total))
	}
}

// Segments summarizes a valid [engine.SegmentSpec].
type Segments struct {
	Count      int
	Causal     bool
	Work       int // cost estimate: Σ queries × keys
	QEnd, KEnd int // minimum row counts of the query and key tensors
	QMax, KMax int // longest spans
}

// NewSegments requires each segment to have queries, keys and a non-negative offset.
func NewSegments(spec engine.SegmentSpec) Segments {
	if len(spec.Q) != len(spec.KV) || (spec.Offset != nil && len(spec.Offset) != len(spec.Q)) {
		panic(fmt.Sprintf("engine: segments: %d query spans, %d key spans, %d offsets",
			len(spec.Q), len(spec.KV), len(spec.Offset)))
	}

	s := Segments{Count: len(spec.Q), Causal: spec.Causal}
	for i, q := range spec.Q {
		kv := spec.KV[i]
		if off := spec.OffsetOf(i); q.Start < 0 || q.Len < 1 || kv.Start < 0 || kv.Len < 1 || off < 0 {
			panic(fmt.Sprintf("engine: segment %d: queries %+v, keys %+v, offset %d", i, q, kv, off))
		}
		s.Work += q.Len * kv.Len
		s.QEnd = max(s.QEnd, q.Start+q.Len)
		s.KEnd = max(s.KEnd, kv.Start+kv.Len)
		s.QMax = max(s.QMax, q.Len)
		s.KMax = max(s.KMax, kv.Len)
	}
	return s
}

// Len implements engine.Segments.
func (s *Segments) Len() int { return s.Count }

// NotCausal requires segments that shared attention supports.
func (s *Segments) NotCausal() {
	if s.Causal {
		panic("engine: shared attention does not support causal segments")
	}
}

// Attention checks the operands that all attention ops share, and returns the number of query heads
// per key head.
func (s *Segments) Attention(op string, out, lse, q, k, v engine.Tensor, bias engine.Bias, heads int) (group int) {
	group = engine.QueryGroup(q, k, heads)
	Shape(op, "q", q, q.Rows(), q.Cols()/heads*heads)
	Shape(op, "lse", lse, q.Rows(), heads)
	Same(op, q, out)
	Same(op, k, v)
	if bias != nil && bias.Heads() != heads {
		panic(fmt.Sprintf("engine: %s: bias for %d heads, want %d", op, bias.Heads(), heads))
	}
	if s.QEnd > q.Rows() || s.KEnd > k.Rows() {
		panic(fmt.Sprintf("engine: %s: segments need %d query and %d key rows, tensors have %d and %d",
			op, s.QEnd, s.KEnd, q.Rows(), k.Rows()))
	}
	return group
}

// AttentionGradients checks the further operands of a backward pass.
func AttentionGradients(op string, dq, dk, dv, dout, q, k engine.Tensor, heads int) {
	Same(op, q, dq, dout)
	Shape(op, "dk", dk, engine.QueryGroup(q, k, heads)*k.Rows(), k.Cols())
	Same(op, dk, dv)
}

// NewTable checks the arguments of that method.
func NewTable(rows, cols int, w []float32) error {
	if len(w) != rows*cols || rows < 1 || cols < 1 {
		return fmt.Errorf("table: %d elements, want %d×%d", len(w), rows, cols)
	}
	return nil
}

// NewHeads checks the arguments of that method.
func NewHeads(heads, in int, w []float32) error {
	if heads <= 0 || in <= 0 || len(w) == 0 || len(w)%(heads*in) != 0 {
		return fmt.Errorf("heads: weight has %d elements, want a multiple of %d heads of %d columns", len(w), heads, in)
	}
	return nil
}

// NewBias checks the arguments of that method.
func NewBias(heads, lo, hi int, values []float32) error {
	if lo > 0 || hi < 0 || len(values) != heads*(hi-lo+1) {
		return fmt.Errorf("bias: %d values for %d heads and distances %d..%d, want %d",
			len(values), heads, lo, hi, heads*(hi-lo+1))
	}
	return nil
}
