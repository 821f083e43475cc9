package cluster

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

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
			cfg.Observer = o
			observers = append(observers, o)
		})

		c.finish()
		c.mustEqual(prompt, job)
		for _, o := range observers {
			total += o.sent.Load()
		}
		return total
	}

	ring := traffic(allreduce.AlgorithmRing)
	direct := traffic(allreduce.AlgorithmDirect)
	doubling := traffic(allreduce.AlgorithmDoubling)
	assert.NotEqual(t, doubling, ring)
	assert.NotEqual(t, doubling, direct)
}

// Workers that accept no connections take part through the coordinator, with the same result.
func TestOutboundOnlyWorkers(t *testing.T) {
	prompt, job := reference(t, settings())
	for _, hidden := range []int{1, 3} {
		c := startCoordinatorWith(t, settings(), 3, t.TempDir(), "", func(cfg *coordinator.Config) { cfg.MinNodes = 3 })
		var observers []*trafficObserver
		c.startWorkers(3, func(cfg *worker.Config) {
			o := new(trafficObserver)
			cfg.Observer = o
			observers = append(observers, o)
			if len(observers) <= hidden {
				cfg.Advertise = fmt.Sprintf("127.0.0.%d:1", len(observers)) // Nothing listens there.
			}
		})

		c.finish()
		c.mustEqual(prompt, job)
		for i, o := range observers {
			assert.NotZerof(t, o.sent.Load(), "with %d outbound-only workers, worker %d sent nothing", hidden, i)
		}
	}
}

// Workers behind different NATs may have the same private address, which leads to one of them.
func TestWorkersWithTheSameAddress(t *testing.T) {
	if l, err := net.Listen("tcp", "127.0.0.2:0"); err != nil || l.Close() != nil {
		t.Skip("the loopback interface has only one address")
	}

	prompt, job := reference(t, settings())
	c := startCoordinatorWith(t, settings(), 3, t.TempDir(), "", func(cfg *coordinator.Config) { cfg.MinNodes = 3 })
	var addrs []string
	c.startWorkers(3, func(cfg *worker.Config) {
		addrs = append(addrs, cfg.Listener.Addr().String())
		nat := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(len(addrs)))}}
		cfg.Advertise = addrs[0]
		cfg.Dial = func(ctx context.Context, addr string) (net.Conn, error) { return nat.DialContext(ctx, "tcp", addr) }
	})

	c.finish()
	c.mustEqual(prompt, job)
}
