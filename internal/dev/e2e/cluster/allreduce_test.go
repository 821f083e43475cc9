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

// trafficObserver records the all-reduce bytes that a worker has sent, and the algorithm that ran.
type trafficObserver struct {
	sent      atomic.Uint64
	algorithm atomic.Value
}

func (*trafficObserver) Joined(bool) {}

func (*trafficObserver) Stalled(error) {}

func (o *trafficObserver) Step(s worker.StepStats) {
	o.sent.Store(s.Sent)
	o.algorithm.Store(s.Algorithm)
}

// The workers run the algorithm that the user has selected, and it does not change the result.
func TestAllReduceAlgorithmsAgree(t *testing.T) {
	prompt, job := reference(t, settings())
	for _, algorithm := range []allreduce.Algorithm{allreduce.AlgorithmRing, allreduce.AlgorithmDirect} {
		c := startCoordinatorWith(t, settings(), 4, t.TempDir(), "", func(cfg *coordinator.Config) {
			cfg.AllReduce = string(algorithm)
			cfg.MinNodes = 4
		})

		var observers []*trafficObserver
		c.startWorkers(4, func(cfg *worker.Config) {
			o := new(trafficObserver)
			cfg.Observer = o
			observers = append(observers, o)
		})

		c.finish()
		c.mustEqual(prompt, job)
		for _, o := range observers {
			assert.Equal(t, algorithm, o.algorithm.Load())
		}
	}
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
