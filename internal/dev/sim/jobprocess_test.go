package sim

import (
	"io"
	"net"
	"sync"
	"time"

	"github.com/dptune/dpt/coordinator/job"
)

// jobProcesses returns a function that starts a job's process as a goroutine. Each one crashes in
// the first request after a random time. That exceeds the time of a request with all its pauses, so
// the retry succeeds: a request that ends two processes in a row rightly fails its job.
func (p *process) jobProcesses() func() (io.ReadWriteCloser, error) {
	var mu sync.Mutex
	lifetimes := p.rand("job processes")
	var request time.Duration
	if p.world.plan.Pauses > 0 {
		request = 16 * longestPause
	}

	return func() (io.ReadWriteCloser, error) {
		mu.Lock()
		defer mu.Unlock()
		parent, child := net.Pipe()
		crash := p.world.now() + request + between(lifetimes, 50*time.Millisecond, 5*time.Second)
		go job.Serve(&crashingConn{child, p, crash}, 1<<30)
		return parent, nil
	}
}

// crashingConn closes instead of replying from a given time on.
type crashingConn struct {
	net.Conn
	owner *process
	at    time.Duration
}

func (c *crashingConn) Write(b []byte) (int, error) {
	if c.owner.world.now() >= c.at {
		c.owner.world.record("a job process of %v crashes", c.owner)
		_ = c.Close()
	}
	return c.Conn.Write(b)
}
