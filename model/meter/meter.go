// Package meter profiles an engine by wrapping it and recording the time and FLOPs of each op. GPU
// ops are asynchronous, so their times are accurate only with [Engine.Wait].
package meter

import (
	"time"

	"github.com/dptune/dpt/model/engine"
)

// Kind is a category of ops with similar performance characteristics.
type Kind string

const (
	Linear    Kind = "linear"    // matmuls with weights
	Attention Kind = "attention" // scores, softmax and weighted sums, forward and backward
	Other     Kind = "other"     // norms, activations, losses, copies
)

// Entry is the cost of the ops of one kind in one part of the computation.
type Entry struct {
	Part  string
	Kind  Kind
	Calls int
	Time  time.Duration
	// FLOPs counts matmul operations, including those skipped because of sparsity.
	FLOPs float64
}

// Engine is a profiling wrapper around an engine. It does not change results.
type Engine struct {
	engine.Engine
	device  engine.Accelerator // nil on a CPU
	wait    bool
	failed  error // deferred error from Synchronize
	part    string
	entries map[key]*Entry
	order   []key
	shapes  map[shape]*matmul
	live    int
	peak    int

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
	m := &Engine{
		device:    device,
		Engine:    e,
		work:      make(map[engine.Segments]float64),
		precision: make(map[engine.Tensor]engine.Precision),
	}
	m.Reset()
	return m
}

// Reset clears all measurements.
func (m *Engine) Reset() {
	m.entries, m.order, m.shapes = make(map[key]*Entry), nil, make(map[shape]*matmul)
	m.peak = m.live
}

// Part implements engine.Observer.
func (m *Engine) Part(name string) { m.part = name }

// Entries returns the measurements since the last Reset, in order of first occurrence.
func (m *Engine) Entries() []Entry {
	out := make([]Entry, len(m.order))
	for i, k := range m.order {
		out[i] = *m.entries[k]
	}
	return out
}

// FLOPs returns the total matmul FLOPs since the last Reset.
func (m *Engine) FLOPs() float64 {
	var sum float64
	for _, k := range m.order {
		sum += m.entries[k].FLOPs
	}
	return sum
}

// PeakElems returns the peak number of live tensor elements since the last Reset.
func (m *Engine) PeakElems() int { return m.peak }

// Wait enables or disables synchronization after every op, which slows an accelerator. It reports
// whether the engine is an accelerator; other engines are always synchronous.
func (m *Engine) Wait(on bool) bool {
	m.wait = on && m.device != nil
	return m.device != nil
}

// failure combines err with any deferred error.
func (m *Engine) failure(err error) error {
	if err == nil {
		err = m.failed
	}
	m.failed = nil
	return err
}

func (m *Engine) record(kind Kind, flops float64, began time.Time) {
	if m.wait {
		if err := m.device.Synchronize(); m.failed == nil {
			m.failed = err
		}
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
