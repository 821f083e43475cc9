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
	rows := make([]engine.Span, len(spans))
	for i, span := range spans {
		rows[i] = c.pooledRows(span, length(i))
		windows[i].rows = rows[i]
	}

	if c.Mode == Max {
		states := m.pass.fetch(hidden)
		for i, span := range rows {
			windows[i].values, windows[i].argmax = columnMaxima(states[span.Start*d:][:span.Len*d], d)
		}
		return windows
	}

	means := make([]float64, len(rows)*d)
	m.pass.check(engine.DownloadMeans(m.pass.Engine, m.pass.Tmp, means, hidden, rows))
	for i := range windows {
		windows[i].values = means[i*d:][:d:d]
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

// poolGradient is the gradient of the hidden states that a pass has pooled. All rows of a mean have the
// same one, so only the distinct rows are uploaded. Its buffers are reused.
type poolGradient struct {
	distinct []float32 // The first row is zero.
	rows     []int32   // rows has the distinct row of each hidden state.
}

// reset makes the gradient of n hidden states zero, which it stays for prompt vectors.
func (g *poolGradient) reset(n, dim int) {
	g.distinct = append(g.distinct[:0], make([]float32, dim)...)
	g.rows = append(g.rows[:0], make([]int32, n)...)
}

// add sets the gradient of a window's rows, given that of its values, which is scale·dx.
func (g *poolGradient) add(s pooled, dx []float64, scale float64) {
	d := len(dx)
	rows := g.rows[s.rows.Start:][:s.rows.Len]
	if s.argmax == nil {
		for i := range rows {
			rows[i] = int32(len(g.distinct) / d)
		}
		g.distinct = appendScaled(g.distinct, dx, scale/float64(len(rows)))
		return
	}

	for j, row := range s.argmax {
		if rows[row] == 0 {
			rows[row] = int32(len(g.distinct) / d)
			g.distinct = append(g.distinct, make([]float32, d)...)
		}
		g.distinct[int(rows[row])*d+j] = float32(scale * dx[j])
	}
}

// upload returns the gradient as a tensor of the pass.
func (g *poolGradient) upload(p *Pass, dim int) engine.Tensor {
	distinct := p.Tmp.Tensor(engine.Wide, len(g.distinct)/dim, dim)
	p.Engine.Upload(distinct, g.distinct)
	dhidden := p.Batch.Tensor(engine.Wide, len(g.rows), dim)
	p.Engine.GatherRows(dhidden, distinct, p.Tmp.Index(g.rows))
	return dhidden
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
