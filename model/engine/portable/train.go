package portable

import (
	"fmt"

	"gonum.org/v1/gonum/blas"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// gradientOps implements the weight gradients.
type gradientOps[F Float] struct {
	*executor[F]
	weight         weightGradientTask[F]
	normWeightGrad normWeightGradientTask[F]
	biasGrad       biasGradientTask[F]
}

// weightGradientTask adds dyᵀ·x to dw, a block of dw per part. Rows are summed in order.
type weightGradientTask[F Float] struct {
	dw, dy, x matrix[F]
	colBlocks int
}

// LinearWeightGradient implements engine.Trainer.
func (e *gradientOps[F]) LinearWeightGradient(dw, dy, x engine.Tensor) {
	t := weightGradientTask[F]{dw: *mat[F](dw), dy: *mat[F](dy), x: *mat[F](x)}
	check.Shape("LinearWeightGradient", "dw", dw, dy.Cols(), x.Cols())
	check.Shape("LinearWeightGradient", "x", x, dy.Rows(), x.Cols())
	if t.x.rows == 0 {
		return
	}
	t.colBlocks = (t.dw.cols + axpyCols - 1) / axpyCols
	e.weight = t
	e.run((t.dw.rows+blockRows-1)/blockRows*t.colBlocks, 2*t.x.rows*t.dw.rows*t.dw.cols, &e.weight)
	e.weight = weightGradientTask[F]{}
}

func (t *weightGradientTask[F]) Do(part, _ int) {
	i := part / t.colBlocks * blockRows
	j := part % t.colBlocks * axpyCols
	m := min(blockRows, t.dw.rows-i)
	n := min(axpyCols, t.dw.cols-j)
	for l := 0; l < t.x.rows; l += axpyDepth {
		gemmBlock(blas.Trans, blas.NoTrans, m, n, min(axpyDepth, t.x.rows-l), t.dy.data[l*t.dy.ld+i:], t.dy.ld,
			t.x.data[l*t.x.ld+j:], t.x.ld, t.dw.data[i*t.dw.ld+j:], t.dw.ld)
	}
}

// normWeightGradientTask sums a block of columns per part.
type normWeightGradientTask[F Float] struct{ dg, dy, x, r matrix[F] }

// NormWeightGradient implements engine.Trainer.
func (e *gradientOps[F]) NormWeightGradient(dg, dy, x, r engine.Tensor) {
	t := normWeightGradientTask[F]{dg: *mat[F](dg), dy: *mat[F](dy), x: *mat[F](x), r: *mat[F](r)}
	check.Shape("NormWeightGradient", "dg", dg, 1, x.Cols())
	check.Shape("NormWeightGradient", "r", r, x.Rows(), 1)
	check.Same("NormWeightGradient", x, dy)
	e.normWeightGrad = t
	e.run((t.x.cols+embedCols-1)/embedCols, 3*t.x.rows*t.x.cols, &e.normWeightGrad)
	e.normWeightGrad = normWeightGradientTask[F]{}
}

func (t *normWeightGradientTask[F]) Do(part, _ int) {
	from := part * embedCols
	to := min((part+1)*embedCols, t.x.cols)
	sum := t.dg.row(0)[from:to]
	for i := range t.x.rows {
		r := t.r.data[i*t.r.ld]
		dy := t.dy.row(i)[from:to]
		for j, v := range t.x.row(i)[from:to] {
			sum[j] += dy[j] * v * r
		}
	}
}

// biasGradientTask sums one head's gradient per part, segment after segment.
type biasGradientTask[F Float] struct {
	attentionTask[F]
	dbias matrix[F]
}

// AttentionBiasGradient implements engine.Trainer.
func (e *gradientOps[F]) AttentionBiasGradient(
	dbias, dout, out, lse, q, k, v engine.Tensor,
	seg engine.Segments,
	b engine.Bias,
	heads int,
) {
	const op = "AttentionBiasGradient"
	t := biasGradientTask[F]{e.newAttention(op, out, lse, q, k, v, seg, b, heads), *mat[F](dbias)}
	t.dout = *mat[F](dout)
	check.Shape(op, "dbias", dbias, heads, t.bias.hi-t.bias.lo+1)
	check.Shape(op, "k", k, k.Rows(), q.Cols())
	check.Same(op, q, dout)

	e.biasGrad = t
	e.run(heads, 6*t.seg.Work*t.q.cols, &e.biasGrad)
	e.biasGrad = biasGradientTask[F]{}
}

func (t *biasGradientTask[F]) Do(h, worker int) {
	for s, q := range t.seg.spec.Q {
		for i := 0; i < q.Len; i += blockRows {
			b := queryBlock{
				first: q.Start + i,
				rows:  min(blockRows, q.Len-i),
				pos:   t.seg.spec.Offset[s] + i,
				kv:    t.seg.spec.KV[s],
				head:  h,
			}
			t.block(b, worker)
		}
	}
}

// block adds one block's dS = P∘(dP − D), see blockBackward, by distance.
func (t *biasGradientTask[F]) block(b queryBlock, worker int) {
	ld := padded(b.kv.Len)
	size := b.rows * ld
	s := t.e.scratchFor(worker, 2*size+b.kv.Len*padded(t.d))
	p := s[:size]
	ds := s[size : 2*size]
	pack := s[2*size:]
	t.matmul(b, p, ld, &t.q, &t.k, pack)
	t.matmul(b, ds, ld, &t.dout, &t.v, pack)

	sum := t.dbias.row(b.head)
	for r := range b.rows {
		n := t.visible(b, r)
		pos := b.pos + r
		row := p[r*ld : r*ld+n]
		t.bias.add(b.head, row, pos)
		expSub(row, t.lse.data[(b.first+r)*t.lse.ld+b.head])

		var dot float64
		dout := t.head(&t.dout, b.first+r, b.head)
		for j, o := range t.head(&t.out, b.first+r, b.head) {
			dot += float64(o) * float64(dout[j])
		}

		// Sum the many clamped distances per row first, to limit float32 rounding error.
		var low, high F
		for j, v := range row {
			d := j - pos
			g := v * (ds[r*ld+j] - F(dot))
			switch {
			case d <= t.bias.lo:
				low += g
			case d >= t.bias.hi:
				high += g
			default:
				sum[d-t.bias.lo] += g
			}
		}

		sum[0] += low
		sum[len(sum)-1] += high
	}
}

func set[F Float](what string, dst []F, src []float32) error {
	if len(src) != len(dst) {
		return fmt.Errorf("%s: %d new values, want %d", what, len(src), len(dst))
	}
	for i, v := range src {
		dst[i] = F(v)
	}
	return nil
}
