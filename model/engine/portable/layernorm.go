package portable

import (
	"math"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/internal/check"
)

// This file holds the ops of post-norm encoders: LayerNorm, biases and exact GELU.

// LayerNormForward implements engine.Engine.
func (e *rowOps[F]) LayerNormForward(
	y, c, r, x, delta engine.Tensor, g engine.NormWeight, b engine.Table, eps float64,
) {
	t := rowsTask[F]{
		op: opLayerNorm, y: *mat[F](y), y2: *mat[F](c), r: *mat[F](r), x: *mat[F](x), x2: *mat[F](delta),
		normWeight: g.(*normWeight[F]).w, bias: biasRow[F]("LayerNormForward", b, x.Cols()), eps: eps,
	}
	check.Norm("LayerNormForward", x, r, g, 1, y, c, delta)
	e.each(t.x.rows, 5*t.x.cols, t)
}

// LayerNormBackward implements engine.Engine.
func (e *rowOps[F]) LayerNormBackward(ds, dy, c, r engine.Tensor, g engine.NormWeight) {
	t := rowsTask[F]{
		op: opLayerNormBackward, y: *mat[F](ds), x2: *mat[F](dy), x: *mat[F](c), r: *mat[F](r),
		normWeight: g.(*normWeight[F]).w,
	}
	check.Norm("LayerNormBackward", c, r, g, 1, ds, dy)
	e.each(t.x.rows, 5*t.x.cols, t)
}

// AddBias implements engine.Engine.
func (e *rowOps[F]) AddBias(y engine.Tensor, b engine.Table) {
	e.each(y.Rows(), y.Cols(), rowsTask[F]{op: opAddBias, y: *mat[F](y), bias: biasRow[F]("AddBias", b, y.Cols())})
}

// GELUForward implements engine.Engine.
func (e *rowOps[F]) GELUForward(y, x engine.Tensor) {
	t := rowsTask[F]{op: opGELU, y: *mat[F](y), x: *mat[F](x)}
	check.Same("GELUForward", x, y)
	e.each(t.x.rows, 20*t.x.cols, t)
}

// GELUBackward implements engine.Engine.
func (e *rowOps[F]) GELUBackward(dx, dy, x engine.Tensor) {
	t := rowsTask[F]{op: opGELUBackward, y: *mat[F](dx), x: *mat[F](dy), x2: *mat[F](x)}
	check.Same("GELUBackward", x, dx, dy)
	e.each(t.x.rows, 30*t.x.cols, t)
}

func biasRow[F Float](op string, b engine.Table, cols int) []F {
	check.Shape(op, "b", b, 1, cols)
	return b.(*table[F]).w.row(0)
}

func (t *rowsTask[F]) layerNorm(i int) {
	c := t.y2.row(i)
	x := t.x.row(i)
	var sum float64
	for j, d := range t.x2.row(i) {
		c[j] = x[j] + d
		sum += float64(c[j])
	}

	for j := range c {
		c[j] -= F(sum / float64(len(c)))
	}
	t.norm(i, 0, c)
	t.addBias(i)
}

// layerNormBackward: ds = r·(g∘dy − mean(g∘dy)) − c·r³·mean(c∘g∘dy).
func (t *rowsTask[F]) layerNormBackward(i int) {
	c := t.x.row(i)
	dy := t.x2.row(i)
	ds := t.y.row(i)
	r := t.r.data[i*t.r.ld]
	n := float64(len(c))

	var sum, dot float64
	for j, v := range c {
		d := float64(t.normWeight[j] * dy[j])
		sum += d
		dot += float64(v) * d
	}

	mean := F(sum / n)
	along := F(dot / n * float64(r) * float64(r) * float64(r))
	for j, v := range c {
		ds[j] = r*(t.normWeight[j]*dy[j]-mean) - along*v
	}
}

func (t *rowsTask[F]) addBias(i int) {
	y := t.y.row(i)
	for j, b := range t.bias {
		y[j] += b
	}
}

// normalCDF is the standard normal distribution function.
func normalCDF(x float64) float64 { return math.Erfc(-x/math.Sqrt2) / 2 }

func (t *rowsTask[F]) exactGELU(i int) {
	y := t.y.row(i)
	for j, v := range t.x.row(i) {
		y[j] = v * F(normalCDF(float64(v)))
	}
}

func (t *rowsTask[F]) exactGELUBackward(i int) {
	dx := t.y.row(i)
	dy := t.x.row(i)
	for j, v := range t.x2.row(i) {
		x := float64(v)
		dx[j] = dy[j] * F(normalCDF(x)+x*math.Exp(-x*x/2)/(math.Sqrt2*math.SqrtPi))
	}
}
