// Package meter profiles an engine by wrapping it and recording the time and FLOPs of each op. GPU
// ops are asynchronous, so their times are accurate only with [Profile.Wait].
package meter

import (
	"time"

	"github.com/dptune/dpt/model/engine"
)

// Kind is a category of ops with similar performance characteristics.
type Kind string

const (
	Linear    Kind = "linear"    // matmuls with weights
	Sparse    Kind = "sparse"    // matmuls next to a ReLU, on an engine that can skip its zeros
	Attention Kind = "attention" // scores, softmax and weighted sums, forward and backward
	Other     Kind = "other"     // norms, activations, losses, copies
)

// Entry is the cost of the ops of one kind in one part of the computation.
type Entry struct {
	Part  string
	Kind  Kind
	Calls int
	Time  time.Duration
	// FLOPs counts matmul operations, and is 0 for Sparse ones, whose work depends on the data.
	FLOPs float64
}

// Engine is a profiling wrapper around an engine. It does not change results.
type Engine struct {
	engine.Engine
	*Profile
}

// Profile accumulates the measurements of an Engine.
type Profile struct {
	device  engine.Accelerator // nil on a CPU
	wait    bool
	part    string
	entries map[key]*Entry
	order   []key
	shapes  map[shape]*matmul
	live    int
	peak    int

	sparse    Kind          // the kind of matmuls next to a ReLU
	rectified engine.Tensor // the latest result of a ReLU

	// Handles are opaque, so their properties are tracked here. An entry is overwritten when the
	// engine reuses its handle.
	work      map[engine.Segments]float64 // Σ queries × keys
	precision map[engine.Tensor]engine.Precision
}

var (
	_ engine.Engine   = (*Engine)(nil)
	_ engine.Observer = (*Engine)(nil)
)

type key struct {
	part string
	kind Kind
}

// New returns an engine that profiles e.
func New(e engine.Engine) *Engine {
	device, _ := e.(engine.Accelerator)
	m := &Profile{
		device:    device,
		sparse:    Linear,
		work:      make(map[engine.Segments]float64),
		precision: make(map[engine.Tensor]engine.Precision),
	}

	if _, fuses := e.(engine.Fuser); fuses && device == nil { // Only a CPU gains from skipping zeros.
		m.sparse = Sparse
	}
	m.Reset()
	return &Engine{e, m}
}

// Reset clears all measurements.
func (m *Profile) Reset() {
	m.entries = make(map[key]*Entry)
	m.order = nil
	m.shapes = make(map[shape]*matmul)
	m.peak = m.live
}

// Part implements engine.Observer.
func (m *Profile) Part(name string) { m.part = name }

// Entries returns the measurements since the last Reset, in order of first occurrence.
func (m *Profile) Entries() []Entry {
	out := make([]Entry, len(m.order))
	for i, k := range m.order {
		out[i] = *m.entries[k]
	}
	return out
}

// FLOPs returns the total matmul FLOPs since the last Reset.
func (m *Profile) FLOPs() float64 {
	var sum float64
	for _, k := range m.order {
		sum += m.entries[k].FLOPs
	}
	return sum
}

// PeakElems returns the peak number of live tensor elements since the last Reset.
func (m *Profile) PeakElems() int { return m.peak }

// Wait enables or disables synchronization after every op, which slows an accelerator. It reports
// whether the engine is an accelerator; other engines are always synchronous.
func (m *Profile) Wait(on bool) bool {
	m.wait = on && m.device != nil
	return m.device != nil
}

func (m *Profile) record(kind Kind, flops float64, began time.Time) {
	// Synchronizing after a failure would consume the error that the caller's download must report.
	if m.wait && !m.device.Failed() {
		_ = m.device.Synchronize() // A kernel's error is sticky, so that download reports it too.
	}

	k := key{m.part, kind}
	e := m.entries[k]
	if e == nil {
		e = &Entry{Part: m.part, Kind: kind}
		m.entries[k] = e
		m.order = append(m.order, k)
	}

	e.Calls++
	e.Time += time.Since(began)
	e.FLOPs += flops
}

// shape identifies a matmul by its dimensions and mode.
type shape struct {
	rows, in, out        int
	backward, accumulate bool
	x, y                 engine.Precision
}

// matmul holds the call count of a shape and a representative weight.
type matmul struct {
	shape
	count  int
	weight engine.Linear
}

func (s shape) flops() float64 { return 2 * float64(s.rows) * float64(s.in) * float64(s.out) }

// linear records a matmul between x [rows, in] and y [rows, out] and returns its FLOPs.
func (m *Profile) linear(kind Kind, x, y engine.Tensor, w engine.Linear, backward, accumulate bool) float64 {
	s := shape{
		rows:       x.Rows(),
		in:         x.Cols(),
		out:        y.Cols(),
		backward:   backward,
		accumulate: accumulate,
		x:          m.precision[x],
		y:          m.precision[y],
	}

	if kind == Sparse {
		return 0
	}

	p := m.shapes[s]
	if p == nil {
		p = &matmul{shape: s, weight: w}
		m.shapes[s] = p
	}
	p.count++

	return s.flops()
}

// kindOf classifies a matmul by its input.
func (m *Profile) kindOf(x engine.Tensor) Kind {
	if x != m.rectified {
		return Linear
	}
	m.rectified = nil // The engine will reuse the handle.
	return m.sparse
}
