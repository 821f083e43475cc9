package kernels

import "unsafe"

// Loops holds the loops over parameters that run on the host, whichever engine runs the model. All
// implementations give bitwise identical results, and use one core. A slice that is too short
// causes a panic.
//
// A fixed-point number is a signed 128-bit multiple of 2^-96. It takes two words, the low one first.
type Loops interface {
	// AllFinite reports whether x has no NaN or infinity.
	AllFinite(x []float32) bool
	// Largest returns the largest magnitude in x, which is NaN if any element is.
	Largest(x []float32) float32
	// SumSquares returns the sum of the squares of x, as added in order in float64.
	SumSquares(x []float32) float64
	// Scale multiplies each element by factor.
	Scale(x []float32, factor float32)
	// AdamW updates len(grad) parameters and their first and second moments.
	AdamW(params, first, second, grad []float32, k AdamWScalars)

	// AddFixed adds each value to a fixed-point number, modulo 2^128. It rounds the value to nearest
	// even, and skips it unless its magnitude is below 2^31. It returns the largest magnitude, which
	// is NaN if any value is, and whether a sum has wrapped around.
	AddFixed(words []uint64, values []float32) (largest float32, overflow bool)
	// DivideFixed sets each element of dst to [FixedToFloat64] of a number, divided by divisor.
	DivideFixed(dst []float32, words []uint64, divisor float64)

	// DividePair is AddFixed of a and b to zeros, followed by DivideFixed. Their magnitudes must be below
	// 2^30. b may be nil.
	DividePair(dst, a, b []float32, divisor float64)
	// RoundFixed is [RoundBlock] for at most RoundingBlock fixed-point numbers, as converted to float64.
	RoundFixed(words []uint64, bits uint8)
	// AddColumns adds columns · weights to sum, modulo 2^32. columns is column-major, and has the
	// shape [len(sum), len(weights)].
	AddColumns(sum, columns, weights []int32)
	// DotColumns sets dots[j] to the inner product of x and columns[j*stride:], modulo 2^64.
	DotColumns(dots []int64, columns []int32, stride int, x []int32)

	// Orthogonalize rotates pairs of rows, until their first n elements are mutually orthogonal. That is the
	// one-sided Jacobi method (Hestenes). stack holds row-major matrices [rows,cols], and several take little
	// longer than one.
	Orthogonalize(stack []float64, rows, cols, n int)

	// Transpose implements the function [Transpose].
	Transpose(dst, src []float32, rows, cols int)
}

// AdamWScalars holds the values that are the same for all parameters in a step of AdamW.
type AdamWScalars struct {
	Decay            float32 // Decay multiplies the parameters.
	Weight1, Weight2 float32 // These are 1-β₁ and 1-β₂.
	Beta2            float32
	StepSize         float32 // StepSize is the negated learning rate over the first bias correction.
	Root2            float32 // Root2 is the square root of the second bias correction.
	Epsilon          float32
}

// Transpose sets the row-major dst [cols,rows] to the transpose of src [rows,cols].
func Transpose[T float32 | int32](dst, src []T, rows, cols int) {
	n := rows * cols
	if rows == 1 || cols == 1 {
		copy(dst[:n], src[:n])
		return
	}
	Host.Transpose(unsafe.Slice(dataOf[float32](dst[:n]), n), unsafe.Slice(dataOf[float32](src[:n]), n), rows, cols)
}

// dataOf returns the address of x's elements as that of another type of the same size.
func dataOf[To, From any](x []From) *To { return (*To)(unsafe.Pointer(unsafe.SliceData(x))) }
