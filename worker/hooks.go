package worker

import (
	"context"
	"net"

	"github.com/dptune/dpt/internal/net/dial"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/tiny"
)

// The simulation crashes workers at these points, which are passed to Config.Mark.
const (
	afterJoin    = "worker: after join"    // The neighbors depend on this worker.
	BeforeReduce = "worker: before reduce" // Only this worker has its gradient.
	afterReduce  = "worker: after reduce"  // The others may or may not have the sum.
	afterUpdate  = "worker: after update"  // The report has not been sent.
	afterReport  = "worker: after report"  // The report may still be lost.
)

// Marks returns all crash points in the order in which a step passes them.
func Marks() []string {
	return []string{afterJoin, BeforeReduce, afterReduce, afterUpdate, afterReport}
}

func (w *worker) mark(point string) {
	if w.Mark != nil {
		w.Mark(point)
	}
}

// exposeParams lets the simulation flip a bit of the parameters.
func (t *trainer) exposeParams() {
	if t.corrupt != nil {
		<-t.hashed
		t.corrupt(t.state.Params)
	}
}

// dialer returns Config.Dial or the default dialer.
func (c *Config) dialer() dial.Func {
	if c.Dial != nil {
		return c.Dial
	}
	return dial.Dialer{Lookup: c.Lookup}.Dial
}

// targets resolves a host:port, unless Config.Dial is set and resolves names itself.
func (c *Config) targets(ctx context.Context, addr string) ([]dial.Target, error) {
	if c.Dial != nil {
		return []dial.Target{{Name: addr, Addr: addr}}, nil
	}
	return dial.Dialer{Lookup: c.Lookup}.Targets(ctx, addr)
}

func (c *Config) targetDialer(t dial.Target) dial.Func {
	if c.Dial != nil {
		return c.Dial
	}

	if t.Addr == "" {
		// All addresses of a redirect target share one welcomeTimeout.
		return func(ctx context.Context, addr string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, welcomeTimeout)
			defer cancel()
			return c.dialer()(ctx, addr)
		}
	}

	return dial.Dialer{Lookup: c.Lookup}.DialTarget(t)
}

// open loads the backbone in dir, with Open if that is set.
func (w *worker) open(dir string) (Backbone, error) {
	if w.Open != nil {
		return w.Open(dir, w.Options)
	}
	b, err := model.Load(tiny.Opener(dir), w.Options)
	if err != nil {
		return nil, err // Returning b would produce a non-nil interface.
	}
	return b, nil
}
