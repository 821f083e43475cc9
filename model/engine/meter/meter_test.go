package meter_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/meter"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/internal/enginetest"
)

// TestConformance: an engine that is measured still fulfills the contract.
func TestConformance(t *testing.T) {
	enginetest.Run(t, func(threads int) engine.Engine { return meter.New(portable.New[float32](threads)) }, 2e-6)
}

// Profiling must change neither results nor Numerics.
func TestNumerics(t *testing.T) {
	enginetest.Wrapper(t, func(e engine.Trainer) engine.Engine { return meter.New(e) })
}

func TestMeasures(t *testing.T) {
	m := meter.New(portable.New[float32](1))
	defer m.Close()
	none := m.Isolate()
	none.Run(time.Millisecond)
	median, fastest := none.Limits()
	assert.Zero(t, median, "a limit before any product ran")
	assert.Zero(t, fastest, "a limit before any product ran")

	w, err := m.NewLinear(engine.LinearSpec{In: 8, Weights: [][]float32{make([]float32, 8*6)}})
	require.NoError(t, err)
	heads, err := m.NewHeads(2, 8, make([]float32, 6*8))
	require.NoError(t, err)
	ws := m.NewWorkspace()
	x := ws.Tensor(engine.Narrow, 10, 8)
	m.Zero(x)
	mark := ws.Mark()
	y := ws.Tensor(engine.Wide, 10, 6)
	m.Part("one")
	m.LinearForward(y, x, w)
	m.LinearForward(y, x, w)
	m.Part("two")
	m.LinearBackward(x, y, w, true)
	up := ws.Tensor(engine.Narrow, 20, 8)
	m.ExpandHeads(up, y, heads)
	lse := ws.Tensor(engine.Wide, 20, 1)
	out := ws.Tensor(engine.Narrow, 20, 8)
	m.SharedAttentionForward(out, lse, up, x,
		ws.Segments(engine.SegmentSpec{Q: []engine.Span{{Len: 20}}, KV: []engine.Span{{Len: 10}}}))
	ws.Release(mark)
	ws.Tensor(engine.Wide, 1, 1)

	var got []meter.Entry
	for _, e := range m.Entries() {
		assert.GreaterOrEqualf(t, e.Time, time.Duration(0), "%s %s", e.Part, e.Kind)

		e.Time = 0
		got = append(got, e)
	}

	want := []meter.Entry{
		{Part: "", Kind: meter.Other, Calls: 1},
		{Part: "one", Kind: meter.Linear, Calls: 2, FLOPs: 2 * 2 * 10 * 8 * 6},
		{Part: "two", Kind: meter.Linear, Calls: 2, FLOPs: 2*10*8*6 + 2*10*6*8},
		{Part: "two", Kind: meter.Attention, Calls: 1, FLOPs: 2 * 2 * 20 * 10 * 8},
	}
	require.Len(t, got, len(want))

	for i := range want {
		assert.Equalf(t, want[i], got[i], "entry %d", i)
	}
	assert.Equal(t, float64(4*960+6400), m.FLOPs())
	assert.Equal(t, 80+60+160+20+160, m.PeakElems())

	isolated := m.Isolate()
	for range 2 {
		isolated.Run(time.Millisecond)
	}
	median, fastest = isolated.Limits()
	assert.Positive(t, median)
	assert.GreaterOrEqual(t, fastest, median)

	total := m.FLOPs()
	assert.Equalf(t, float64(4*960+6400), total, "%v FLOPs in all after isolated runs", total)

	m.Reset()
	assert.Empty(t, m.Entries(), "after Reset")
	assert.Zero(t, m.FLOPs(), "after Reset")
	assert.Equal(t, 81, m.PeakElems(), "after Reset")
}

// masker is an engine that claims to skip zeros.
type masker struct {
	engine.Engine
	engine.Unfused
}

func (m masker) LinearReLUBackward(dx, dy engine.Tensor, w engine.Linear, positive engine.Mask) bool {
	engine.LinearReLUBackward(m.Engine, dx, dy, w, positive)
	return true
}

// Work that an engine may skip must not count as executed.
func TestSparseMatmuls(t *testing.T) {
	m := meter.New(masker{Engine: portable.New[float32](1)})
	defer m.Close()

	w, err := m.NewLinear(engine.LinearSpec{In: 4, Weights: [][]float32{make([]float32, 16)}})
	require.NoError(t, err)
	ws := m.NewWorkspace()
	x := ws.Tensor(engine.Wide, 1, 4)
	y := ws.Tensor(engine.Wide, 1, 4)
	positive := ws.Mask(1, 4)
	m.Zero(y)
	m.LinearForward(x, y, w)
	m.ReLUForward(x, x, positive)
	m.LinearForward(y, x, w)
	engine.LinearReLUBackward(m, x, y, w, positive)
	m.LinearBackward(y, x, w, false)
	assert.Equal(t, 32.0, m.FLOPs(), "want the first matmul's 32")
}
