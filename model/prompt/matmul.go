package prompt

import (
	"errors"
	"fmt"
	"hash"
	"slices"

	"github.com/chewxy/hm"
	"gorgonia.org/gorgonia"
	"gorgonia.org/tensor"

	"github.com/dptune/dpt/internal/kernels"
)

// matmulOp is a deterministic matrix multiplication, A (m×k) · B (k×n). Methods must use it instead
// of gorgonia.Mul, whose BLAS sums in an order that depends on memory alignment.
type matmulOp struct {
	m, k, n int
	out     *buffer
}

var _ gorgonia.SDOp = matmulOp{}

func matmul(a, b *gorgonia.Node) (*gorgonia.Node, error) {
	as := a.Shape()
	bs := b.Shape()
	if len(as) != 2 || len(bs) != 2 || as[1] != bs[0] {
		return nil, fmt.Errorf("cannot multiply shapes %v and %v", as, bs)
	}
	return gorgonia.ApplyOp(matmulOp{as[0], as[1], bs[1], new(buffer)}, a, b)
}

func (op matmulOp) Arity() int            { return 2 }
func (op matmulOp) Type() hm.Type         { return hm.NewFnType(matrixType, matrixType, matrixType) }
func (op matmulOp) DiffWRT(int) []bool    { return []bool{true, true} }
func (op matmulOp) ReturnsPtr() bool      { return false }
func (op matmulOp) CallsExtern() bool     { return false }
func (op matmulOp) OverwritesInput() int  { return -1 }
func (op matmulOp) WriteHash(h hash.Hash) { fmt.Fprint(h, op.String()) }
func (op matmulOp) Hashcode() uint32      { return hashcode(op.String()) }
func (op matmulOp) String() string        { return fmt.Sprintf("Matmul(%d×%d×%d)", op.m, op.k, op.n) }

func (op matmulOp) InferShape(...gorgonia.DimSizer) (tensor.Shape, error) {
	return tensor.Shape{op.m, op.n}, nil
}

func (op matmulOp) Do(in ...gorgonia.Value) (gorgonia.Value, error) {
	a, errA := floats(in[0], op.m*op.k)
	b, errB := floats(in[1], op.k*op.n)
	if err := errors.Join(errA, errB); err != nil {
		return nil, err
	}
	return tensor.New(tensor.WithShape(op.m, op.n), tensor.WithBacking(op.multiply(a, b))), nil
}

// SymDiff returns dA = dC·Bᵀ and dB = Aᵀ·dC.
func (op matmulOp) SymDiff(in gorgonia.Nodes, _, grad *gorgonia.Node) (gorgonia.Nodes, error) {
	// Constants belong to no graph until they are added to one.
	a := grad.Graph().AddNode(in[0])
	b := grad.Graph().AddNode(in[1])
	var g builder
	da := g.mul(grad, g.do(transpose(b, op.k, op.n)))
	db := g.mul(g.do(transpose(a, op.m, op.k)), grad)
	return gorgonia.Nodes{da, db}, g.err
}

// multiply accumulates in float64, in order of increasing k. The product of two float32 values is
// exact in float64, so the result is the same with and without fused multiply-add.
func (op matmulOp) multiply(a, b []float32) []float32 {
	c := op.out.sized(op.m * op.n)
	kernels.Matmul(c, a, b, op.m, op.k, op.n)
	return c
}

// buffer holds the result of one node. It is allocated on first use, and each run overwrites it.
type buffer []float32

func (b *buffer) sized(n int) []float32 {
	*b = slices.Grow((*b)[:0], n)[:n]
	return *b
}
