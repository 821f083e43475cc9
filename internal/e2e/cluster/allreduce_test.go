package cluster

import (
	"sync/atomic"
	"testing"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/worker"
)

// trafficObserver records the number of all-reduce bytes that a worker has sent.
type trafficObserver struct{ sent atomic.Uint64 }

func (*trafficObserver) Joined(bool)               {}
func (o *trafficObserver) Step(s worker.StepStats) { o.sent.Store(s.Sent) }

// The all-reduce algorithm changes the workers' traffic but not the result.
func TestAllReduceAlgorithmsAgree(t *testing.T) {
	prompt, job := reference(t, settings())
	traffic := func(algorithm allreduce.Algorithm) (total uint64) {
		var observers []*trafficObserver
		c := startCoordinatorWith(t, settings(), 4, t.TempDir(), "", func(cfg *coordinator.Config) {
			cfg.AllReduce = string(algorithm)
		})
		c.startWorkers(4, func(cfg *worker.Config) {
			o := new(trafficObserver)
			cfg.Observer, observers = o, append(observers, o)
		})
		c.finish()
		c.mustEqual(prompt, job)
		for _, o := range observers {
			total += o.sent.Load()
		}
		return total
	}
	if ring, doubling := traffic(allreduce.AlgorithmRing), traffic(allreduce.AlgorithmDoubling); ring == doubling {
		t.Errorf("both algorithms sent %d bytes, want different traffic", ring)
	}
}
