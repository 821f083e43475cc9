package portable

import (
	"math"

	"gonum.org/v1/gonum/blas"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// attentionOps implements attention.
type attentionOps[F Float] struct {
	*executor[F]
	attn attentionTask[F]
}

// attentionTask runs attention for one segment and head per part. Scores exist only for blockRows
// queries at a time; backward computes them again from q, k and lse.
type attentionTask[F Float] struct {
	e          *executor[F]
	backward   bool
	accumulate bool // add to dk and dv
	seg        *segments
	bias       *bias[F]
	heads, d   int
	group      int // query heads per key head
	q, k, v    matrix[F]
	out, lse   matrix[F]
	dout       matrix[F]
	dq, dk, dv matrix[F]
}

// AttentionForward implements engine.Engine.
func (e *attentionOps[F]) AttentionForward(
	out, lse, q, k, v engine.Tensor, seg engine.Segments, b engine.Bias, heads int,
) {
	e.attention(e.newAttention("AttentionForward", out, lse, q, k, v, seg, b, heads))
}

// AttentionBackward implements engine.Engine.
func (e *attentionOps[F]) AttentionBackward(
	dq, dk, dv, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	b engine.Bias,
	heads int,
) {
	t := e.newAttention("AttentionBackward", out, lse, q, k, v, seg, b, heads)
	check.AttentionGradients("AttentionBackward", dq, dk, dv, dout, q, k, heads)
	t.setGradients(dq, dk, dv, dout)
	e.attention(t)
}

// MergeAttention implements engine.Engine.
func (e *attentionOps[F]) MergeAttention(out, lse, otherOut, otherLSE engine.Tensor) {
	const op = "MergeAttention"
	t := rowsTask[F]{
		op: opMergeAttention, y: *mat[F](out), r: *mat[F](lse), x: *mat[F](otherOut), x2: *mat[F](otherLSE),
	}
	check.Shape(op, "out", out, t.r.rows, t.y.cols/t.r.cols*t.r.cols)
	check.Same(op, out, otherOut)
	check.Same(op, lse, otherLSE)
	e.each(t.y.rows, 3*t.y.cols, t)
}

// mergeAttention weights each result by its share of the softmax denominator.
func (t *rowsTask[F]) mergeAttention(i int) {
	out := t.y.row(i)
	other := t.x.row(i)
	lse := t.r.row(i)
	d := t.y.cols / t.r.cols
	for h, otherLSE := range t.x2.row(i) {
		top := float64(max(lse[h], otherLSE))
		a := math.Exp(float64(lse[h]) - top)
		b := math.Exp(float64(otherLSE) - top)
		lse[h] = F(top + math.Log(a+b))
		for j := h * d; j < (h+1)*d; j++ {
			out[j] = F((a*float64(out[j]) + b*float64(other[j])) / (a + b))
		}
	}
}

// SharedAttentionForward implements engine.Engine.
func (e *attentionOps[F]) SharedAttentionForward(out, lse, q, kv engine.Tensor, seg engine.Segments) {
	seg.(*segments).NotCausal()
	e.AttentionForward(out, lse, q, kv, kv, seg, nil, 1)
}

// SharedAttentionBackward implements engine.Engine.
func (e *attentionOps[F]) SharedAttentionBackward(dq, dkv, dout, out, lse, q, kv engine.Tensor, seg engine.Segments) {
	t := e.newAttention("SharedAttentionBackward", out, lse, q, kv, kv, seg, nil, 1)
	t.seg.NotCausal()
	check.AttentionGradients("SharedAttentionBackward", dq, dkv, dkv, dout, q, kv, 1)
	t.setGradients(dq, dkv, dkv, dout)
	t.accumulate = true
	e.attention(t)
}

// newAttention checks the operands, and returns a task for the forward pass.
func (e *executor[F]) newAttention(
	op string, out, lse, q, k, v engine.Tensor, seg engine.Segments, b engine.Bias, heads int,
) attentionTask[F] {
	t := attentionTask[F]{
		e: e, seg: seg.(*segments), heads: heads, d: q.Cols() / heads,
		q: *mat[F](q), k: *mat[F](k), v: *mat[F](v), out: *mat[F](out), lse: *mat[F](lse),
	}
	t.group = t.seg.Attention(op, out, lse, q, k, v, b, heads)
	if b != nil {
		t.bias = b.(*bias[F])
	}
	return t
}

// setGradients makes t a task for the backward pass.
func (t *attentionTask[F]) setGradients(dq, dk, dv, dout engine.Tensor) {
	t.backward = true
	t.dq = *mat[F](dq)
	t.dk = *mat[F](dk)
	t.dv = *mat[F](dv)
	t.dout = *mat[F](dout)
}

func (e *attentionOps[F]) attention(t attentionTask[F]) {
	e.attn = t
	e.run(t.seg.Len()*t.heads, 8*t.seg.Work*t.q.cols, &e.attn)
	e.attn = attentionTask[F]{}
}

func (t *attentionTask[F]) Do(part, worker int) {
	s, h := part/t.heads, part%t.heads
	q := t.seg.spec.Q[s]
	kv := t.seg.spec.KV[s]
	pos := t.seg.spec.Offset[s]

	if t.backward && !t.accumulate {
		for j := range kv.Len {
			clear(t.keyGradient(&t.dk, kv.Start+j, h)[:t.d])
			clear(t.keyGradient(&t.dv, kv.Start+j, h)[:t.d])
		}
	}

	for i := 0; i < q.Len; i += blockRows {
		b := queryBlock{first: q.Start + i, rows: min(blockRows, q.Len-i), pos: pos + i, kv: kv, head: h}
		if t.seg.Causal {
			b.kv.Len = min(kv.Len, b.pos+b.rows) // Later keys are masked for the whole block.
		}
		if t.backward {
			t.blockBackward(b, worker)
		} else {
			t.blockForward(b, worker)
		}
	}
}

// queryBlock is a run of query rows, at positions from pos on, against the keys kv, for one head.
type queryBlock struct {
	first, rows, pos int
	kv               engine.Span
	head             int
}

// head is head h's part of row i.
func (t *attentionTask[F]) head(m *matrix[F], i, h int) []F {
	return m.data[i*m.ld+h*t.d : i*m.ld+(h+1)*t.d]
}

// from returns the data of m starting at head h of row i.
func (t *attentionTask[F]) from(m *matrix[F], i, h int) []F { return m.data[i*m.ld+h*t.d:] }

// keys returns the data of k or v, starting at the part of row i that query head h attends to.
func (t *attentionTask[F]) keys(m *matrix[F], i, h int) []F { return t.from(m, i, h/t.group) }

// keyGradient returns the data of dk or dv, starting at query head h's term for key i.
func (t *attentionTask[F]) keyGradient(m *matrix[F], i, h int) []F {
	return t.keys(m, h%t.group*t.k.rows+i, h)
}

// visible returns the number of unmasked keys for query r of block b.
func (t *attentionTask[F]) visible(b queryBlock, r int) int {
	if t.seg.Causal {
		return min(b.kv.Len, b.pos+r+1)
	}
	return b.kv.Len
}

// matmul sets s [b.rows, b.kv.Len], with stride ld, to x·yᵀ for the block's query and key rows.
// pack is scratch space for the keys.
func (t *attentionTask[F]) matmul(b queryBlock, s []F, ld int, x, y *matrix[F], pack []F) {
	clear(s)
	keys := t.keys(y, b.kv.Start, b.head)
	keysLD := y.ld
	if !isAligned(keys) {
		keysLD = padded(t.d)
		for j := range b.kv.Len {
			copy(pack[j*keysLD:], t.keys(y, b.kv.Start+j, b.head)[:t.d])
		}
		keys = pack
	}
	gemm(blas.NoTrans, blas.Trans, b.rows, b.kv.Len, t.d, t.from(x, b.first, b.head), x.ld, keys, keysLD, s, ld)
}

func (t *attentionTask[F]) blockForward(b queryBlock, worker int) {
	ld := padded(b.kv.Len)
	size := b.rows * ld
	s := t.e.scratchFor(worker, size+b.kv.Len*padded(t.d))
	s, pack := s[:size], s[size:]
	t.matmul(b, s, ld, &t.q, &t.k, pack)

	for r := range b.rows {
		n := t.visible(b, r)
		row := s[r*ld : r*ld+b.kv.Len]
		t.bias.add(b.head, row[:n], b.pos+r)
		m := maximum(row[:n])
		sum := expSub(row[:n], m)

		inv := F(1 / sum)
		for j := range row[:n] {
			row[j] *= inv
		}

		clear(row[n:])
		t.lse.data[(b.first+r)*t.lse.ld+b.head] = F(float64(m) + math.Log(sum))
		clear(t.head(&t.out, b.first+r, b.head))
	}

	gemm(blas.NoTrans, blas.NoTrans, b.rows, t.d, b.kv.Len, s, ld, t.keys(&t.v, b.kv.Start, b.head), t.v.ld,
		t.from(&t.out, b.first, b.head), t.out.ld)
}

// blockBackward: with P the probabilities, dP = dout·vᵀ and D the row sums of dout∘out,
// dS = P∘(dP − D), dq = dS·k, dk += dSᵀ·q, dv += Pᵀ·dout.
func (t *attentionTask[F]) blockBackward(b queryBlock, worker int) {
	ld := padded(b.kv.Len)
	size := b.rows * ld
	s := t.e.scratchFor(worker, 2*size+b.kv.Len*padded(t.d))
	p := s[:size]
	ds := s[size : 2*size]
	pack := s[2*size:]
	t.matmul(b, p, ld, &t.q, &t.k, pack)
	t.matmul(b, ds, ld, &t.dout, &t.v, pack)

	for r := range b.rows {
		n := t.visible(b, r)
		prow := p[r*ld : r*ld+b.kv.Len]
		dsrow := ds[r*ld : r*ld+b.kv.Len]
		t.bias.add(b.head, prow[:n], b.pos+r)
		expSub(prow[:n], t.lse.data[(b.first+r)*t.lse.ld+b.head])

		var sum float64
		dout := t.head(&t.dout, b.first+r, b.head)
		for j, o := range t.head(&t.out, b.first+r, b.head) {
			sum += float64(o) * float64(dout[j])
		}

		d := F(sum)
		for j, pv := range prow[:n] {
			dsrow[j] = pv * (dsrow[j] - d)
		}

		clear(prow[n:])
		clear(dsrow[n:])
		clear(t.head(&t.dq, b.first+r, b.head))
	}

	gemm(blas.NoTrans, blas.NoTrans, b.rows, t.d, b.kv.Len, ds, ld, t.keys(&t.k, b.kv.Start, b.head), t.k.ld,
		t.from(&t.dq, b.first, b.head), t.dq.ld)
	gemm(blas.Trans, blas.NoTrans, b.kv.Len, t.d, b.rows, ds, ld, t.from(&t.q, b.first, b.head), t.q.ld,
		t.keyGradient(&t.dk, b.kv.Start, b.head), t.dk.ld)
	gemm(blas.Trans, blas.NoTrans, b.kv.Len, t.d, b.rows, p, ld, t.from(&t.dout, b.first, b.head), t.dout.ld,
		t.keyGradient(&t.dv, b.kv.Start, b.head), t.dv.ld)
}
