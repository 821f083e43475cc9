package localworkers

import (
	"context"
	"sync"

	"github.com/dptune/dpt/worker/launch"
)

// Pool keeps workers running from one job to the next, so that they load their model only once. All jobs must
// have the same address and credentials, and run one after another.
type Pool struct {
	ctx     context.Context
	stop    context.CancelFunc
	start   launch.WorkerFunc
	exits   []chan error // An element is nil unless that worker has been started.
	running sync.WaitGroup
}

// NewPool returns a pool of n workers, which start must run with --stay. They end when the pool is closed.
func NewPool(ctx context.Context, n int, start launch.WorkerFunc) *Pool {
	p := &Pool{start: start, exits: make([]chan error, n)}
	p.ctx, p.stop = context.WithCancel(context.WithoutCancel(ctx))
	return p
}

// Size returns the number of workers.
func (p *Pool) Size() int { return len(p.exits) }

// Run is a [launch.WorkerFunc]. It starts worker i unless that is running, and leaves it running when ctx is done.
func (p *Pool) Run(ctx context.Context, i int, addr string) error {
	if p.exits[i] == nil {
		exit := make(chan error, 1)
		p.exits[i] = exit
		p.running.Go(func() { exit <- p.start(p.ctx, i, addr) })
	}

	select {
	case err := <-p.exits[i]:
		p.exits[i] = nil
		return err
	case <-ctx.Done():
		return nil
	}
}

// Close stops the workers, and waits for them.
func (p *Pool) Close() {
	p.stop()
	p.running.Wait()
}
