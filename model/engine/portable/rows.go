package portable

import (
	"math"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// rowOps implements norms, activations and losses.
type rowOps[F Float] struct {
	*executor[F]
}

// rowOp names an op that works row by row.
type rowOp int

const (
	opNorm rowOp = iota
	opAddNorm
	opNormBackward
	opLayerNorm
	opLayerNormBackward
	opAddBias
	opRotate
	opGELU
	opGELUBackward
	opReLU
	opReLUBackward
	opGatedGELU
	opGatedGELUBackward
	opGatedSiLU
	opGatedSiLUBackward
	opCrossEntropy
	opCrossEntropyBackward
	opMergeAttention
	opEmbed
	opGather
	opScatter
	opScale
	opZero
)

// rowsTask runs a row-wise op on blockRows rows per part. Each op has a method of its own, which
// uses some of the operands.
type rowsTask[F Float] struct {
	op         rowOp
	rows       int
	y, y2, r   matrix[F] // destinations
	x, x2      matrix[F] // sources
	normWeight []F
	bias       []F
	ids        []int32
	mask       *mask // optional
	eps        float64
	s          F
}

// each runs t over rows rows, at about cost scalar operations each.
func (e *executor[F]) each(rows, cost int, t rowsTask[F]) {
	t.rows = rows
	e.rows = t
	e.run((rows+blockRows-1)/blockRows, rows*cost, &e.rows)
	e.rows = rowsTask[F]{}
}

func (t *rowsTask[F]) Do(part, _ int) {
	for i := part * blockRows; i < min(t.rows, (part+1)*blockRows); i++ {
		switch t.op {
		case opNorm:
			for head := range t.r.cols {
				t.norm(i, head, t.normHead(t.x.row(i), head))
			}
		case opAddNorm:
			t.addNorm(i)
		case opNormBackward:
			for head := range t.r.cols {
				t.normBackward(i, head)
			}
		case opLayerNorm:
			t.layerNorm(i)
		case opLayerNormBackward:
			t.layerNormBackward(i)
		case opRotate:
			t.rotate(i)
		case opAddBias:
			t.addBias(i)
		case opGELU:
			t.exactGELU(i)
		case opGELUBackward:
			t.exactGELUBackward(i)
		case opReLU:
			t.relu(i)
		case opReLUBackward:
			t.reluBackward(i)
		case opGatedGELU:
			t.gatedGELU(i)
		case opGatedGELUBackward:
			t.gatedGELUBackward(i)
		case opGatedSiLU:
			t.gatedSiLU(i)
		case opGatedSiLUBackward:
			t.gatedSiLUBackward(i)
		case opCrossEntropy:
			t.crossEntropy(i)
		case opCrossEntropyBackward:
			t.crossEntropyBackward(i)
		case opMergeAttention:
			t.mergeAttention(i)
		case opEmbed:
			t.embed(i)
		case opGather:
			copy(t.y.row(i), t.x.row(int(t.ids[i])))
		case opScatter:
			copy(t.y.row(int(t.ids[i])), t.x.row(i))
		case opScale:
			for j, v := range t.y.row(i) {
				t.y.row(i)[j] = v * t.s
			}
		case opZero:
			clear(t.y.row(i))
		}
	}
}

// NormForward implements engine.Engine.
func (e *rowOps[F]) NormForward(y, r, x engine.Tensor, g engine.NormWeight, eps float64) {
	t := rowsTask[F]{
		op: opNorm, y: *mat[F](y), r: *mat[F](r), x: *mat[F](x), normWeight: g.(*normWeight[F]).w, eps: eps,
	}
	check.Norm("NormForward", x, r, g, r.Cols(), y)
	e.each(t.x.rows, 2*t.x.cols, t)
}

// AddNormForward implements engine.Engine.
func (e *rowOps[F]) AddNormForward(sum, y, r, x, delta engine.Tensor, g engine.NormWeight, eps float64) {
	t := rowsTask[F]{
		op:         opAddNorm,
		y2:         *mat[F](sum),
		y:          *mat[F](y),
		r:          *mat[F](r),
		x:          *mat[F](x),
		x2:         *mat[F](delta),
		normWeight: g.(*normWeight[F]).w,
		eps:        eps,
	}

	check.Norm("AddNormForward", x, r, g, 1, y, sum, delta)
	e.each(t.x.rows, 3*t.x.cols, t)
}

// normHead returns the part of a row that is normalized together.
func (t *rowsTask[F]) normHead(row []F, head int) []F {
	return row[head*len(t.normWeight):][:len(t.normWeight)]
}

func (t *rowsTask[F]) addNorm(i int) {
	sum := t.y2.row(i)
	x := t.x.row(i)
	for j, d := range t.x2.row(i) {
		sum[j] = x[j] + d
	}
	t.norm(i, 0, sum)
}

func (t *rowsTask[F]) norm(i, head int, x []F) {
	var sum float64
	for _, v := range x {
		sum += float64(v) * float64(v)
	}
	r := F(1 / math.Sqrt(sum/float64(len(x))+t.eps))
	t.r.row(i)[head] = r
	y := t.normHead(t.y.row(i), head)
	for j, v := range x {
		y[j] = v * r * t.normWeight[j]
	}
}

// NormBackward implements engine.Engine.
func (e *rowOps[F]) NormBackward(dx, dy, x, r engine.Tensor, g engine.NormWeight) {
	t := rowsTask[F]{
		op:         opNormBackward,
		y:          *mat[F](dx),
		x2:         *mat[F](dy),
		x:          *mat[F](x),
		r:          *mat[F](r),
		normWeight: g.(*normWeight[F]).w,
	}
	check.Norm("NormBackward", x, r, g, r.Cols(), dx, dy)
	e.each(t.x.rows, 4*t.x.cols, t)
}

// normBackward: y = r·x∘g, so dx = r·(g∘dy) − x·r³·mean(x∘g∘dy).
func (t *rowsTask[F]) normBackward(i, head int) {
	x := t.normHead(t.x.row(i), head)
	dy := t.normHead(t.x2.row(i), head)
	dx := t.normHead(t.y.row(i), head)
	r := t.r.row(i)[head]

	var dot float64
	for j, v := range x {
		dot += float64(v) * float64(t.normWeight[j]*dy[j])
	}

	c := F(dot / float64(len(x)) * float64(r) * float64(r) * float64(r))
	for j, v := range x {
		dx[j] += r*t.normWeight[j]*dy[j] - c*v
	}
}

// ReLUForward implements engine.Engine.
func (e *rowOps[F]) ReLUForward(y, x engine.Tensor, positive engine.Mask) {
	t := rowsTask[F]{op: opReLU, y: *mat[F](y), x: *mat[F](x)}
	check.Same("ReLUForward", x, y)
	if positive != nil {
		t.mask = positive.(*mask)
		check.Same("ReLUForward", x, positive)
	}
	e.each(t.x.rows, t.x.cols, t)
}

func (t *rowsTask[F]) relu(i int) {
	x := t.x.row(i)
	y := t.y.row(i)
	if t.mask != nil {
		bits := t.mask.row(i)
		clear(bits)
		for j, v := range x {
			if v > 0 {
				bits[j/64] |= 1 << (j % 64)
			}
		}
	}

	for j, v := range x {
		if v <= 0 { // This comparison preserves NaN.
			v = 0
		}
		y[j] = v
	}
}

// ReLUBackward implements engine.Engine.
func (e *rowOps[F]) ReLUBackward(dx, dy engine.Tensor, positive engine.Mask) {
	t := rowsTask[F]{op: opReLUBackward, y: *mat[F](dx), x: *mat[F](dy), mask: positive.(*mask)}
	check.Same("ReLUBackward", dy, dx, positive)
	e.each(t.x.rows, t.x.cols, t)
}

func (t *rowsTask[F]) reluBackward(i int) {
	dx := t.y.row(i)
	bits := t.mask.row(i)
	for j, v := range t.x.row(i) {
		if bits[j/64]>>(j%64)&1 == 0 {
			v = 0
		}
		dx[j] = v
	}
}

// GatedGELUForward implements engine.Engine.
func (e *rowOps[F]) GatedGELUForward(y, x engine.Tensor) {
	t := rowsTask[F]{op: opGatedGELU, y: *mat[F](y), x: *mat[F](x)}
	check.Gated("GatedGELUForward", y, x)
	e.each(t.x.rows, 8*t.x.cols, t)
}

func (t *rowsTask[F]) gatedGELU(i int) {
	x := t.x.row(i)
	y := t.y.row(i)
	up := x[len(y):]
	for j, v := range x[:len(y)] {
		y[j] = gelu(v) * up[j]
	}
}

// GatedGELUBackward implements engine.Engine.
func (e *rowOps[F]) GatedGELUBackward(dx, dy, x engine.Tensor) {
	t := rowsTask[F]{op: opGatedGELUBackward, y: *mat[F](dx), x: *mat[F](dy), x2: *mat[F](x)}
	check.Gated("GatedGELUBackward", dy, x, dx)
	e.each(t.x.rows, 20*t.x.cols, t)
}

func (t *rowsTask[F]) gatedGELUBackward(i int) {
	dx := t.y.row(i)
	dy := t.x.row(i)
	x := t.x2.row(i)
	f := len(dy)
	for j, d := range dy {
		y, dgelu := geluGrad(x[j])
		dx[j] = d * x[f+j] * dgelu
		dx[f+j] = d * y
	}
}

// GatedSiLUForward implements engine.Engine.
func (e *rowOps[F]) GatedSiLUForward(y, x engine.Tensor) {
	t := rowsTask[F]{op: opGatedSiLU, y: *mat[F](y), x: *mat[F](x)}
	check.Gated("GatedSiLUForward", y, x)
	e.each(t.x.rows, 8*t.x.cols, t)
}

func (t *rowsTask[F]) gatedSiLU(i int) {
	x := t.x.row(i)
	y := t.y.row(i)
	up := x[len(y):]
	for j, v := range x[:len(y)] {
		y[j] = v * sigmoid(v) * up[j]
	}
}

// GatedSiLUBackward implements engine.Engine.
func (e *rowOps[F]) GatedSiLUBackward(dx, dy, x engine.Tensor) {
	t := rowsTask[F]{op: opGatedSiLUBackward, y: *mat[F](dx), x: *mat[F](dy), x2: *mat[F](x)}
	check.Gated("GatedSiLUBackward", dy, x, dx)
	e.each(t.x.rows, 20*t.x.cols, t)
}

func (t *rowsTask[F]) gatedSiLUBackward(i int) {
	dx := t.y.row(i)
	dy := t.x.row(i)
	x := t.x2.row(i)
	f := len(dy)
	for j, d := range dy {
		v := x[j]
		s := sigmoid(v)
		dx[j] = d * x[f+j] * (s * (1 + v*(1-s)))
		dx[f+j] = d * (v * s)
	}
}

// CrossEntropyForward implements engine.Engine.
func (e *rowOps[F]) CrossEntropyForward(loss, lse, logits engine.Tensor, targets engine.Index) {
	t := rowsTask[F]{
		op:  opCrossEntropy,
		y:   *mat[F](loss),
		r:   *mat[F](lse),
		x:   *mat[F](logits),
		ids: targets.(*index).ids,
	}
	check.CrossEntropy("CrossEntropyForward", logits, lse, t.ids)
	check.Same("CrossEntropyForward", lse, loss)
	e.each(t.x.rows, 8*t.x.cols, t)
}

func (t *rowsTask[F]) crossEntropy(i int) {
	x := t.x.row(i)
	m := maximum(x)
	lse := float64(m) + math.Log(sumExpSub(x, m))
	t.r.data[i*t.r.ld] = F(lse)
	t.y.data[i*t.y.ld] = F(lse - float64(x[t.ids[i]]))
}

// CrossEntropyBackward implements engine.Engine.
func (e *rowOps[F]) CrossEntropyBackward(dlogits, logits, lse engine.Tensor, targets engine.Index) {
	t := rowsTask[F]{
		op:  opCrossEntropyBackward,
		y:   *mat[F](dlogits),
		x:   *mat[F](logits),
		x2:  *mat[F](lse),
		ids: targets.(*index).ids,
	}
	check.CrossEntropy("CrossEntropyBackward", logits, lse, t.ids)
	check.Same("CrossEntropyBackward", logits, dlogits)
	e.each(t.x.rows, 8*t.x.cols, t)
}

func (t *rowsTask[F]) crossEntropyBackward(i int) {
	y := t.y.row(i)
	copy(y, t.x.row(i))
	expSub(y, t.x2.data[i*t.x2.ld])
	y[t.ids[i]] -= 1
}
