package prompt

import (
	"fmt"
	"hash"
	"hash/fnv"

	"github.com/chewxy/hm"
	"gorgonia.org/gorgonia"
	"gorgonia.org/tensor"

	"github.com/dptune/dpt/internal/kernels"
)

// transposition is an op that materializes the transpose of a rows×cols matrix. Gorgonia's
// transpose changes only strides, which ops that read raw data would ignore.
type transposition struct {
	rows, cols int
	out        *buffer
}

var _ gorgonia.SDOp = transposition{}

func transpose(n *gorgonia.Node, rows, cols int) (*gorgonia.Node, error) {
	if _, ok := n.Op().(transposition); ok { // Two transpositions cancel.
		return operandsOf(n)[0], nil
	}
	return gorgonia.ApplyOp(transposition{rows, cols, new(buffer)}, n)
}

func (t transposition) Arity() int                { return 1 }
func (t transposition) Type() hm.Type             { return hm.NewFnType(matrixType, matrixType) }
func (t transposition) DiffWRT(inputs int) []bool { return []bool{true} }
func (t transposition) ReturnsPtr() bool          { return false }
func (t transposition) CallsExtern() bool         { return false }
func (t transposition) OverwritesInput() int      { return -1 }
func (t transposition) WriteHash(h hash.Hash)     { fmt.Fprint(h, t.String()) }
func (t transposition) Hashcode() uint32          { return hashcode(t.String()) }
func (t transposition) String() string            { return fmt.Sprintf("Transpose(%d×%d)", t.rows, t.cols) }

func (t transposition) InferShape(...gorgonia.DimSizer) (tensor.Shape, error) {
	return tensor.Shape{t.cols, t.rows}, nil
}

func (t transposition) Do(in ...gorgonia.Value) (gorgonia.Value, error) {
	x, err := floats(in[0], t.rows*t.cols)
	if err != nil {
		return nil, err
	}
	out := t.out.sized(len(x))
	kernels.Transpose(out, x, t.rows, t.cols)
	return tensor.New(tensor.WithShape(t.cols, t.rows), tensor.WithBacking(out)), nil
}

func (t transposition) SymDiff(_ gorgonia.Nodes, _, grad *gorgonia.Node) (gorgonia.Nodes, error) {
	n, err := transpose(grad, t.cols, t.rows)
	return gorgonia.Nodes{n}, err
}

func ones(rows, cols int) *gorgonia.Node { return filled(rows, cols, 1) }

// filled returns a constant matrix with every element set to v.
func filled(rows, cols int, v float32) *gorgonia.Node {
	data := make([]float32, rows*cols)
	for i := range data {
		data[i] = v
	}
	return gorgonia.NewConstant(tensor.New(tensor.WithShape(rows, cols), tensor.WithBacking(data)),
		gorgonia.WithName(fmt.Sprintf("%v[%d %d]", v, rows, cols)))
}

var matrixType = gorgonia.TensorType{Dims: 2, Of: tensor.Float32}

func hashcode(s string) uint32 {
	h := fnv.New32a()
	h.Write([]byte(s))
	return h.Sum32()
}

// floats returns the data of v, which must have n elements.
func floats(v gorgonia.Value, n int) ([]float32, error) {
	switch d := v.Data().(type) {
	case []float32:
		if len(d) == n {
			return d, nil
		}
		return nil, fmt.Errorf("prompt: value has %d elements, want %d", len(d), n)
	case float32: // Gorgonia returns single-element tensors as scalars.
		if n == 1 {
			return []float32{d}, nil
		}
	}
	return nil, fmt.Errorf("prompt: value is %T, want %d float32s", v.Data(), n)
}
