package kernels

// Strided is a matrix whose element (i, j) is Data[i*RowStride+j*ColStride].
type Strided struct {
	Data                 []float64
	RowStride, ColStride int
}

// RowMajor returns the matrix whose rows are consecutive in data.
func RowMajor(data []float64, cols int) Strided {
	return Strided{Data: data, RowStride: cols, ColStride: 1}
}
