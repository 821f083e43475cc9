// Package engine is the contract between a transformer and the hardware that runs it.
//
// A model (package t5) is written once in terms of the ops of [Engine]. Engines implement them in
// pure Go or on vendor libraries and devices. An engine knows matrices, rows and segments, but not
// T5.
//
// # Values
//
// Activations are Tensors: row-major matrices with one row per token. There is no batch axis and no
// padding; a batch is the concatenation of its examples' rows. Only attention sees example
// boundaries, through Segments. Weights are Linear, Table, NormWeight and Bias handles, which an
// engine packs into its preferred layout at load time.
//
// # Memory
//
// Tensors, views, Masks, Indexes and Segments come from a Workspace and are valid until it is
// released or reset, so a repeated step does not allocate. A new Tensor has undefined contents.
//
// # Determinism
//
// Each output row depends only on its own inputs. It is bitwise independent of the other rows, the
// batch size, the thread count, earlier ops and previous workspace contents. Ops that are defined
// as sums over rows (EmbedBackward, and the key and value gradients of attention within a segment)
// use a fixed order. A query's result in causal attention depends only on the keys that it sees, so
// a sequence may be computed in any number of pieces.
//
// # Errors
//
// A shape mismatch is a programming error and panics. Device errors are returned at the next
// synchronization, by Download, Argmax or Choose. Methods that can fail because of user input, such
// as weights that do not fit in memory, return an error.
//
// The ops between a device error and its report do not run, and tensors allocated meanwhile may have
// no memory. The caller must discard all of their results.
//
// An Engine and the values it creates are not safe for concurrent use.
package engine

import (
	"errors"
	"fmt"
)

// Precision tells an engine how accurately a Tensor must be stored.
type Precision int

const (
	// Wide tensors are at least float32. They hold the residual stream, its gradient, statistics
	// and logits.
	Wide Precision = iota
	// Narrow tensors are matmul operands and may be stored in 16 bits.
	Narrow
)

// Tensor is a matrix in an engine's memory.
type Tensor interface {
	Rows() int
	Cols() int
}

// Index is a vector of int32 in an engine's memory: token ids or row numbers.
type Index interface {
	Len() int
}

// Mask is a matrix of bits in an engine's memory.
type Mask interface {
	Rows() int
	Cols() int
}

// Segments tells attention which rows belong together.
type Segments interface {
	// Len is the number of segments.
	Len() int
}

// Span is a run of Len consecutive rows of a tensor, from row Start.
type Span struct{ Start, Len int }

// SegmentSpec describes the segments of one attention call: in segment s the query rows Q[s] see
// the key and value rows KV[s].
//
// Query row i of a segment stands at position i + Offset[s] (Offset nil: 0), key row j at position
// j. Their distance is key position minus query position; with Causal a query sees keys of distance
// ≤ 0 only. Every segment has at least one query, and every query sees at least one key. Query
// spans do not overlap, nor do the key spans of a call whose gradient is taken.
type SegmentSpec struct {
	Q, KV  []Span
	Offset []int
	Causal bool
}

// OffsetOf returns the offset of segment i.
func (s SegmentSpec) OffsetOf(i int) int {
	if s.Offset == nil {
		return 0
	}
	return s.Offset[i]
}

// Linear is a frozen weight W [out, in]: y = x·Wᵀ.
type Linear interface {
	Out() int
	In() int
}

// LinearSpec describes a frozen weight to Engine.NewLinear.
type LinearSpec struct {
	In int
	// Weights are row-major [rows, In] matrices that are copied and concatenated along the output
	// dimension, for example to fuse the query, key and value projections.
	Weights [][]float32
	// SparseInput is a hint that many elements of x are zero because x comes out of a ReLU.
	SparseInput bool
	// SparseGradient is the same hint for dy in LinearBackward, because y goes into a ReLU.
	SparseGradient bool
}

// Out returns the total number of rows. It fails if there are none, or if a row is incomplete.
func (s LinearSpec) Out() (int, error) {
	out := 0
	for i, w := range s.Weights {
		if s.In <= 0 || len(w)%s.In != 0 {
			return 0, fmt.Errorf("linear: weight %d has %d elements, want a multiple of the input size %d",
				i, len(w), s.In)
		}
		out += len(w) / s.In
	}

	if out == 0 {
		return 0, errors.New("linear: no weights")
	}
	return out, nil
}

// Heads is a frozen weight with one block W_h [d, in] per head: the rows of a projection to
// heads·d columns.
type Heads interface {
	Heads() int
	Dim() int // d
	In() int
}

// Table is a frozen embedding table [rows, cols], or a bias vector [1, cols].
type Table interface {
	Rows() int
	Cols() int
}

// NormWeight is the elementwise scale of an RMSNorm or LayerNorm layer.
type NormWeight interface {
	Len() int
}

// Bias is a frozen additive attention bias per head and distance.
type Bias interface {
	Heads() int
}

// Workspace is a stack allocator for tensors.
type Workspace interface {
	// Tensor returns a rows × cols matrix with undefined contents. Either may be 0.
	Tensor(p Precision, rows, cols int) Tensor
	// View returns the rows×cols block of t whose first element is (row, col). It shares t's
	// memory.
	View(t Tensor, row, rows, col, cols int) Tensor
	// Mask returns a rows × cols matrix of bits with undefined contents.
	Mask(rows, cols int) Mask
	// Index copies ids into the engine's memory.
	Index(ids []int32) Index
	// Segments prepares spec, which is copied, for any number of attention calls. Those check the
	// spans against their tensors.
	Segments(spec SegmentSpec) Segments
	// Mark records the current position. Release(mark) frees everything allocated since. Marks
	// nest.
	Mark() int
	Release(mark int)
	// Reset frees all allocations and invalidates all marks.
	Reset()
}

// Engine runs ops. An XBackward op takes the gradient of a scalar loss with respect to XForward's
// result, named d…, and what XForward saved. Unless an op's comment says otherwise, results
// overwrite their destination, which must not overlap a source.
type Engine interface {
	// Name describes the engine for logs: its name, matmul dtype and other details, separated by
	// slashes.
	Name() string
	// Numerics identifies the numerics class: within one build, engines with equal Numerics and
	// equal weight shapes produce bitwise identical results. It starts with the engine's name and
	// dtype (f32, f64 or bf16). It is independent of the thread count and of executed ops, but may
	// change while weights are loaded.
	//
	// A wrapper returns the inner engine's value, with a suffix if it changes any result.
	Numerics() string
	// Close ends the engine's goroutines and frees its memory.
	Close() error

	NewWorkspace() Workspace

	// NewLinear packs frozen weights.
	NewLinear(spec LinearSpec) (Linear, error)
	// NewHeads copies the row-major [heads·d, in] weight w, d = len(w)/(heads·in).
	NewHeads(heads, in int, w []float32) (Heads, error)
	// NewTable copies a row-major [rows, cols] embedding table.
	NewTable(rows, cols int, w []float32) (Table, error)
	// TableLinear returns the table as the weight of an output projection, y = x·tableᵀ. The
	// memory is shared if the engine can do so.
	TableLinear(t Table) (Linear, error)
	NewNormWeight(w []float32) (NormWeight, error)
	// NewBias copies a bias table: values[h*(hi-lo+1) + d-lo] is added to head h's scores at
	// distance d in [lo, hi]. Distances outside use the nearest end. lo ≤ 0 ≤ hi.
	NewBias(heads, lo, hi int, values []float32) (Bias, error)

	// Upload copies src, row-major, into all of dst.
	Upload(dst Tensor, src []float32)
	// Download waits for src and copies it row-major into dst, which holds exactly its elements.
	Download(dst []float64, src Tensor) error
	// DownloadFloat32 is Download to float32.
	DownloadFloat32(dst []float32, src Tensor) error
	// Zero sets all of t to 0.
	Zero(t Tensor)
	// Scale multiplies all of t by s.
	Scale(t Tensor, s float64)

	// EmbedForward: dst [n,e]; row i is row ids[i] of table [v,e], or, for ids[i] < 0, row ^ids[i]
	// of prompt [c,e] (which may be nil when no id is negative). Saves nothing.
	EmbedForward(dst Tensor, table Table, prompt Tensor, ids Index)
	// EmbedBackward: for each i in order with ids[i] < 0, add row i of dx [n,m] to row ^ids[i] of
	// dprompt [c,m]. The table gets no gradient. The width m is arbitrary.
	EmbedBackward(dprompt, dx Tensor, ids Index)

	// GatherRows: dst [n,m] row i = src row rows[i]. ScatterRows: dst row rows[i] = src [n,m] row
	// i; rows are distinct.
	GatherRows(dst, src Tensor, rows Index)
	ScatterRows(dst, src Tensor, rows Index)

	// NormForward: y [n,e] = x·r ∘ g with r [n,1] = 1/sqrt(mean(x²)+eps), T5's RMS norm.
	// Backward needs x and r. In both, r may have one column per head, in which case each of the
	// heads of x [n, heads·e] is normalized separately.
	NormForward(y, r, x Tensor, g NormWeight, eps float64)
	// AddNormForward: sum [n,e] = x + delta, then NormForward(y, r, sum, g, eps). sum may be x
	// itself.
	AddNormForward(sum, y, r, x, delta Tensor, g NormWeight, eps float64)
	// NormBackward: dx [n,e] += the gradient of x, given dy [n,e]. On entry, dx holds the gradient
	// from the residual connection.
	NormBackward(dx, dy, x, r Tensor, g NormWeight)

	// LayerNormForward: c [n,e] = s − mean(s) for s = x + delta, and y [n,e] = c·r ∘ g + b with
	// r [n,1] = 1/sqrt(mean(c²)+eps). b has one row. c is Wide and may be x. Backward needs c
	// and r.
	LayerNormForward(y, c, r, x, delta Tensor, g NormWeight, b Table, eps float64)
	// LayerNormBackward: ds [n,e], the gradient of both x and delta, from dy [n,e]. ds is Wide and
	// may be dy.
	LayerNormBackward(ds, dy, c, r Tensor, g NormWeight)

	// AddBias adds b, which has one row, to each row of y [n,m].
	AddBias(y Tensor, b Table)
	// LinearForward: y [n,out] = x [n,in]·Wᵀ. Saves nothing: a frozen layer's backward needs
	// only its weight.
	LinearForward(y, x Tensor, w Linear)
	// LinearBackward: dx [n,in] = dy [n,out]·W, added to dx if accumulate is set.
	LinearBackward(dx, dy Tensor, w Linear, accumulate bool)

	// Rotate applies rotary position embeddings to each head of x [n, heads·d], in place. Row i of
	// rotations [n,d], which is Wide, holds the cosines of d/2 angles and then their sines. Angle j
	// rotates the columns j and j + d/2 of each head in row i: (a, b) becomes (a·cos − b·sin,
	// b·cos + a·sin). inverse negates the angles, which is the backward pass.
	Rotate(x, rotations Tensor, inverse bool)

	// AttentionForward: within each segment and head h (the h-th of `heads` equal column groups),
	// out = softmax(q·kᵀ + bias)·v, scores not scaled, as in T5. q, out [nq, heads·d], k, v
	// [nk, heads·d/group], bias may be nil. lse [nq, heads] becomes the log of the softmax
	// denominators. Backward needs q, k, v, out and lse.
	//
	// The width of k determines group, the number of query heads per key head: head h attends to head
	// h/group of k and v (grouped-query attention; Ainslie et al., 2023).
	AttentionForward(out, lse, q, k, v Tensor, seg Segments, bias Bias, heads int)
	// AttentionBackward: dq, dk, dv from dout [nq, heads·d]. dk and dv are stacks of group
	// matrices with the shape of k, which the caller sums: matrix h%group holds the term of query head
	// h. Their rows outside every segment are left alone.
	AttentionBackward(dq, dk, dv, dout, out, lse, q, k, v Tensor, seg Segments, bias Bias, heads int)
	// MergeAttention combines the results of AttentionForward for the same queries and two sets of
	// keys: out [n, heads·d] and lse [n, heads] become those of attention over both sets. Given the
	// merged out and lse, AttentionBackward on either set yields that set's dk and dv, and its term
	// of dq.
	MergeAttention(out, lse, otherOut, otherLSE Tensor)

	// ExpandHeads: y [n·heads, in]; row i·heads+h = x[i, h·d:(h+1)·d]·W_h for x [n, heads·d].
	// ContractHeads: y [n, heads·d]; y[i, h·d:(h+1)·d] = x[i·heads+h]·W_hᵀ for x [n·heads,
	// in]. Each is the other's backward and saves nothing.
	ExpandHeads(y, x Tensor, w Heads)
	ContractHeads(y, x Tensor, w Heads)

	// SharedAttentionForward is attention with one head whose keys and values are the same rows:
	// within each segment out = softmax(q·kvᵀ)·kv, without bias. q, out [nq, m], kv [nk, m],
	// lse [nq, 1] as in AttentionForward. seg is not causal. Backward needs q, kv, out and lse.
	SharedAttentionForward(out, lse, q, kv Tensor, seg Segments)
	// SharedAttentionBackward: dq from dout [nq, m]; dkv += the key gradient plus the value
	// gradient.
	SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv Tensor, seg Segments)

	// ReLUForward: y = max(x, 0). y may be x. positive, unless it is nil, becomes the mask of
	// x > 0, which is all that backward needs.
	ReLUForward(y, x Tensor, positive Mask)
	// ReLUBackward: dx = dy where positive, else 0. dx may be dy.
	ReLUBackward(dx, dy Tensor, positive Mask)
	// GELUForward: y = x·Φ(x), where Φ is the normal distribution function. y may be x. Backward
	// needs x.
	GELUForward(y, x Tensor)
	// GELUBackward: dx from dy. dx may be dy.
	GELUBackward(dx, dy, x Tensor)
	// GatedGELUForward: y [n,f] = gelu(x[:, :f]) ∘ x[:, f:] for x [n,2f], with the tanh form of
	// GELU. Backward needs x.
	GatedGELUForward(y, x Tensor)
	// GatedGELUBackward: dx [n,2f] from dy [n,f].
	GatedGELUBackward(dx, dy, x Tensor)
	// GatedSiLUForward: y [n,f] = silu(x[:, :f]) ∘ x[:, f:] for x [n,2f], with
	// silu(v) = v / (1 + exp(−v)). Backward needs x.
	GatedSiLUForward(y, x Tensor)
	// GatedSiLUBackward: dx [n,2f] from dy [n,f].
	GatedSiLUBackward(dx, dy, x Tensor)

	// CrossEntropyForward: for logits [n,v], lse [n,1] = log Σ exp(logits[i]) and
	// loss [n,1] = lse − logits[i, targets[i]].
	CrossEntropyForward(loss, lse, logits Tensor, targets Index)
	// CrossEntropyBackward: dlogits = softmax(logits) − onehot(targets), the gradient of the sum
	// of losses. dlogits may be logits.
	CrossEntropyBackward(dlogits, logits, lse Tensor, targets Index)

	// Argmax waits for logits [n,v] and writes the column of each row's first maximum to dst [n];
	// -1 for a row that holds a NaN.
	Argmax(dst []int32, logits Tensor) error
	// Choose waits for logits [n,v], which are Wide, and writes the candidates that each of rows [n]
	// asks for to dst, row after row. It overwrites the logits.
	Choose(dst []Candidate, logits Tensor, rows []Choice) error
}

// QueryGroup returns the number of query heads per key head in attention. It panics unless the
// widths of q and k describe whole groups.
func QueryGroup(q, k Tensor, heads int) int {
	if q.Cols() == k.Cols() {
		return 1
	}
	if k.Cols() == 0 || q.Cols()%k.Cols() != 0 || q.Cols() == 0 || heads%(q.Cols()/k.Cols()) != 0 {
		panic(fmt.Sprintf("engine: attention: %d key columns for %d heads in %d query columns",
			k.Cols(), heads, q.Cols()))
	}
	return q.Cols() / k.Cols()
}

// Observer is an Engine that attributes ops to named phases, for profiling.
type Observer interface {
	// Part starts the named phase. An empty name ends the current one.
	Part(name string)
}

// Streamer is an engine that reads the weights of a linear layer each time that it needs them.
type Streamer interface {
	// StreamLinear is like NewLinear for matrices that have a total of out rows.
	StreamLinear(out, in int, parts []WeightReader) Linear
}

// WeightReader passes use the rows of one of the matrices of [LinearSpec.Weights], in any number of calls.
type WeightReader func(use func(rows []float32)) error
