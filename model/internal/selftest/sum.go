package selftest

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/internal/kernels"
	"github.com/dptune/dpt/internal/products"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// Summer is an engine that sums gradients.
type Summer interface {
	engine.Engine
	engine.Summer
}

// CheckSum requires an engine to sum the gradients of a decomposed prompt exactly as the host does, both
// with and without rounding.
func CheckSum(e Summer, dim int) error {
	const microBatches, length, rank = 3, workloadPrompt, 10
	random := func(name string, size int) []float32 { return nn.RandomTensor(1, name, []int{size}, 0, 0.02) }

	program := new(products.Program)
	dP := products.Input(0, length, dim, dim)
	a := program.Constant(random("A", length*rank), length, rank)
	b := program.Constant(random("B", rank*dim), rank, dim)
	program.SetOutput([]products.Matrix{program.Matmul(dP, b.Transposed()), program.Matmul(a.Transposed(), dP)})
	gradients := random("dP", microBatches*length*dim)

	ws := e.NewWorkspace()
	uploaded := ws.Tensor(engine.Wide, microBatches*length, dim)
	e.Upload(uploaded, gradients)

	const split = 2 * kernels.RoundingBlock
	for _, bits := range [][]uint8{nil, slices.Repeat([]uint8{7}, program.Size/kernels.RoundingBlock+1)} {
		sum := e.NewSum(ws, program, bits)
		got := make([]uint64, 2*program.Size)
		var largest float32
		for _, part := range []engine.Span{{Start: split, Len: program.Size - split}, {Len: split}} {
			e.AddToSum(sum, part, uploaded, microBatches)
			inPart, err := e.DownloadSum(got, sum, part)
			if err != nil {
				return fmt.Errorf("run AddToSum: %w", err)
			}
			largest = max(largest, inPart)
		}

		want, wantLargest := program.Sum(slices.Collect(slices.Chunk(gradients, length*dim)), bits)
		if !slices.Equal(got, want) {
			return fmt.Errorf("the result of AddToSum differs from the CPU's in a sum of %d elements", program.Size)
		}
		if largest != wantLargest {
			return fmt.Errorf("the largest term of AddToSum is %g, but %g on the CPU", largest, wantLargest)
		}
	}
	return nil
}
