package meter

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/dptune/dpt/model/engine"
)

// Isolated measures an engine's peak matmul throughput by rerunning each recorded matmul alone,
// with warm caches. Interleave it with the workload so that background load affects both equally.
type Isolated struct {
	e       engine.Engine
	device  engine.Accelerator // nil on a CPU
	ws      engine.Workspace
	matmuls []*matmul
	times   [][]time.Duration // samples per matmul
}

// Isolate collects the matmuls recorded since the last Reset. Limits weights them by call count.
func (m *Engine) Isolate() *Isolated {
	l := &Isolated{e: m.Engine, device: m.device, ws: m.Engine.NewWorkspace()}
	l.matmuls = slices.SortedFunc(maps.Values(m.shapes), func(a, b *matmul) int {
		return cmp.Or(
			cmp.Compare(a.in, b.in), cmp.Compare(a.out, b.out), cmp.Compare(a.rows, b.rows),
			cmp.Compare(a.x, b.x), cmp.Compare(a.y, b.y),
			compareBools(a.backward, b.backward), compareBools(a.accumulate, b.accumulate),
		)
	})
	l.times = make([][]time.Duration, len(l.matmuls))
	return l
}

// compareBools orders false before true.
func compareBools(a, b bool) int {
	switch {
	case a == b:
		return 0
	case b:
		return -1
	}
	return 1
}

// Run warms up each matmul, then times it at least twice and until its share of the budget is
// spent. Samples accumulate across calls.
func (l *Isolated) Run(budget time.Duration) {
	for i, p := range l.matmuls {
		l.run(p, &l.times[i], budget/time.Duration(len(l.matmuls)))
	}
}

func (l *Isolated) run(p *matmul, times *[]time.Duration, budget time.Duration) {
	mark := l.ws.Mark()
	defer l.ws.Release(mark)

	x := l.ws.Tensor(p.x, p.rows, p.in)
	y := l.ws.Tensor(p.y, p.rows, p.out)

	// Fill both operands, because either may be an input and subnormal values are slow.
	fill(l.e, x)
	fill(l.e, y)

	repeat := 1
	if l.device != nil {
		repeat = queued
		_ = l.device.Synchronize()
	}

	began := time.Now()
	for sample := 0; sample < 3 || time.Since(began) < budget; sample++ {
		start := time.Now()
		for range repeat {
			if p.backward {
				l.e.LinearBackward(x, y, p.weight, p.accumulate)
			} else {
				l.e.LinearForward(y, x, p.weight)
			}
		}

		if l.device != nil {
			if err := l.device.Synchronize(); err != nil {
				return // The main workload reports device errors.
			}
		}
		if sample > 0 { // The first sample is the warm-up.
			*times = append(*times, time.Since(start)/time.Duration(repeat))
		}
	}
}

// queued is the number of launches per device synchronization, which amortizes its cost.
const queued = 16

// Limits returns the overall FLOP/s based on each matmul's median and fastest time, or 0 if nothing
// ran.
func (l *Isolated) Limits() (median, fastest float64) {
	var flops, medianSeconds, fastestSeconds float64
	for i, p := range l.matmuls {
		times := slices.Sorted(slices.Values(l.times[i]))
		if len(times) == 0 {
			return 0, 0
		}
		calls := float64(p.count)
		flops += calls * p.flops()
		medianSeconds += calls * times[len(times)/2].Seconds()
		fastestSeconds += calls * times[0].Seconds()
	}

	if flops == 0 {
		return 0, 0
	}
	return flops / medianSeconds, flops / fastestSeconds
}

// fill sets t to small values, a third of them zero, to resemble ReLU activations.
func fill(e engine.Engine, t engine.Tensor) {
	data := make([]float32, t.Rows()*t.Cols())
	for i := range data {
		data[i] = float32(i%7-3) * float32(i%3) / 4
	}
	e.Upload(t, data)
}
