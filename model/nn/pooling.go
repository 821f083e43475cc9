package nn

import (
	"math"
	"slices"

	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/model/engine"
)

// Pooling converts the hidden states of a source, without its prompt, to the features that a head
// classifies. It matches the modules of sentence-transformers, runs on the host in float64, and is
// bitwise reproducible. The zero value computes the mean.
type Pooling struct {
	Mode      PoolingMode
	Dense     []Dense
	Normalize bool // scale the result to unit length
}

// PoolingMode selects how the hidden states of the tokens are combined.
type PoolingMode int

// These are the pooling modes.
const (
	Mean PoolingMode = iota
	FirstToken
	LastToken
	Max
)

// Dense is a frozen linear layer after pooling.
type Dense struct {
	Weight []float32 // row-major [len(Bias), in]
	Bias   []float32
	Tanh   bool
	File   string // the checkpoint's file that holds the layer
}

// pooled holds the combined hidden states of a window, and what their backward pass needs.
type pooled struct {
	values []float64
	rows   engine.Span // the rows that were combined
	argmax []int       // row of each maximum, from rows.Start
}

// projected holds the features of a source and the intermediate results for their backward pass.
type projected struct {
	features []float64
	outputs  [][]float64 // result of each dense layer
	norm     float64
}

// pool combines the hidden states of each window, with one download for all of them. Window i is
// the last length(i) rows of spans[i].
func (m *Model) pool(hidden engine.Tensor, spans []engine.Span, length func(i int) int) []pooled {
	d := m.info.Dim
	c := &m.info.Pooling
	windows := make([]pooled, len(spans))
	for i, span := range spans {
		windows[i].rows = c.pooledRows(span, length(i))
	}

	// If each window needs only one row, download only those. Row i then belongs to window i.
	singleRows := c.Mode == FirstToken || c.Mode == LastToken
	if singleRows {
		hidden = m.pass.gatherFirstRows(hidden, windows)
	}
	states := m.pass.fetch(hidden)

	for i := range windows {
		s := &windows[i]
		first := s.rows.Start
		if singleRows {
			first = i
		}

		values := states[first*d:][:s.rows.Len*d]
		if c.Mode == Max {
			s.values, s.argmax = columnMaxima(values, d)
		} else {
			s.values = columnMeans(values, d)
		}
	}
	return windows
}

// pooledRows returns the rows to combine for a window that is the last n rows of span.
func (c *Pooling) pooledRows(span engine.Span, n int) engine.Span {
	end := span.Start + span.Len
	switch c.Mode {
	case FirstToken:
		return engine.Span{Start: end - n, Len: 1}
	case LastToken:
		return engine.Span{Start: end - 1, Len: 1}
	default:
		return engine.Span{Start: end - n, Len: n}
	}
}

// gatherFirstRows copies the first pooled row of each window to scratch memory.
func (p *Pass) gatherFirstRows(hidden engine.Tensor, windows []pooled) engine.Tensor {
	rows := make([]int32, len(windows))
	for i, s := range windows {
		rows[i] = int32(s.rows.Start)
	}

	gathered := p.Tmp.Tensor(engine.Wide, len(rows), hidden.Cols())
	p.Engine.GatherRows(gathered, hidden, p.Tmp.Index(rows))
	return gathered
}

// project applies the dense layers and the normalization to pooled hidden states.
func (c *Pooling) project(x []float64) (s projected) {
	for _, layer := range c.Dense {
		x = layer.forward(x)
		s.outputs = append(s.outputs, x)
	}

	if c.Normalize {
		s.norm = max(math.Sqrt(dot(x, x)), 1e-12) // This is the epsilon of PyTorch's normalize.
		x = slices.Clone(x)
		for j := range x {
			x[j] /= s.norm
		}
	}

	s.features = x
	return s
}

// projectBackward returns the gradient of the input of project. It modifies dx, the gradient of the
// features.
func (c *Pooling) projectBackward(s projected, dx []float64) []float64 {
	if c.Normalize {
		// Normalization cancels any change along the features, so remove that component.
		along := dot(dx, s.features)
		for j, y := range s.features {
			dx[j] = (dx[j] - float64(along*y)) / s.norm
		}
	}

	for i, layer := range slices.Backward(c.Dense) {
		dx = layer.backward(dx, s.outputs[i])
	}
	return dx
}

// poolBackward writes the gradient of the pooled rows to dhidden [rows, Dim], which must be zero
// there. The gradient of s.values is scale·dx.
func (c *Pooling) poolBackward(dhidden []float32, s pooled, dx []float64, scale float64) {
	d := len(dx)
	for j, row := range s.argmax { // Only the mode Max has these.
		dhidden[(s.rows.Start+row)*d+j] = float32(scale * dx[j])
	}

	if c.Mode == Max {
		return
	}

	for row := s.rows.Start; row < s.rows.Start+s.rows.Len; row++ {
		appendScaled(dhidden[:row*d], dx, scale/float64(s.rows.Len)) // Appending overwrites the row in place.
	}
}

func columnMeans(values []float64, cols int) []float64 {
	mean := make([]float64, cols)
	for row := range slices.Chunk(values, cols) {
		for j, v := range row {
			mean[j] += v
		}
	}
	for j := range mean {
		mean[j] /= float64(len(values) / cols)
	}
	return mean
}

// columnMaxima returns the maximum of each column and its first row. It propagates NaN.
func columnMaxima(values []float64, cols int) (maxima []float64, rows []int) {
	maxima = slices.Clone(values[:cols])
	rows = make([]int, cols)
	for i, v := range values {
		if v > maxima[i%cols] || math.IsNaN(v) {
			maxima[i%cols] = v
			rows[i%cols] = i / cols
		}
	}
	return maxima, rows
}

// dot returns the dot product of b and the start of a. Products are converted explicitly to prevent
// fused multiply-add, which varies by platform.
func dot[F float32 | float64](a []F, b []float64) (sum float64) {
	for j, v := range b {
		sum += float64(float64(a[j]) * v)
	}
	return sum
}

func (l Dense) forward(x []float64) []float64 {
	y := make([]float64, len(l.Bias))
	for i, bias := range l.Bias {
		y[i] = float64(bias) + dot(l.Weight[i*len(x):], x)
		if l.Tanh {
			// Unlike math.Tanh, gauss.Exp is bitwise identical on all platforms.
			e := gauss.Exp(float64(-2 * math.Abs(y[i])))
			y[i] = math.Copysign((1-e)/(1+e), y[i])
		}
	}
	return y
}

// backward returns the gradient of the input, given the output y and its gradient.
func (l Dense) backward(dy, y []float64) []float64 {
	dx := make([]float64, len(l.Weight)/len(dy))
	for i, g := range dy {
		if l.Tanh {
			g *= 1 - float64(y[i]*y[i])
		}
		for j, w := range l.Weight[i*len(dx):][:len(dx)] {
			dx[j] += float64(g * float64(w))
		}
	}
	return dx
}
