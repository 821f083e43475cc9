package pool

import (
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/testutil"
)

type count struct {
	runs    []atomic.Int32
	workers int
	bad     atomic.Int32
}

func (c *count) Do(i, worker int) {
	c.runs[i].Add(1)
	if worker < 0 || worker >= c.workers {
		c.bad.Add(1)
	}
}

// TestRun: every part runs exactly once, on a worker below the pool's size, for any number of
// workers and parts, and running allocates nothing.
func TestRun(t *testing.T) {
	for workers := 1; workers <= 4; workers++ {
		p := New(workers)
		for _, parts := range []int{0, 1, 2, 3, 7, 100} {
			c := &count{runs: make([]atomic.Int32, parts), workers: workers}
			p.Run(parts, c)
			for i := range c.runs {
				n := c.runs[i].Load()
				assert.Equalf(t, int32(1), n, "%d workers, %d parts: part %d ran %d times", workers, parts, i, n)
			}
			assert.Zerof(t, c.bad.Load(), "%d workers: a worker's number is out of range", workers)

			n := testutil.Allocations(func() { p.Run(parts, c) })
			assert.Zerof(t, n, "%d workers, %d parts", workers, parts)
		}

		p.Close()
	}
}

func TestPanicReachesTheCaller(t *testing.T) {
	p := New(3)
	defer p.Close()

	for _, fail := range []bool{true, false} {
		var started sync.WaitGroup
		started.Add(3)
		err := fault.CatchPanic(func() error {
			p.Run(3, Func(func(_, worker int) {
				started.Done()
				started.Wait()
				if fail && worker > 0 {
					panic("bug")
				}
			}))
			return nil
		})
		assert.Equalf(t, fail, err != nil, "got %v, want an error: %v", err, fail)
	}
}
