package cluster

import (
	"context"
	"net"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/worker"
)

// names is a resolver for tests: IP addresses by host name. A host without any is not found.
type names map[string][]string

func (n names) lookup(_ context.Context, host string) ([]string, error) {
	if len(n[host]) == 0 {
		return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
	}
	return n[host], nil
}

func portOf(t *testing.T, addr string) string {
	t.Helper()
	_, port, err := net.SplitHostPort(addr)
	require.NoError(t, err)
	return port
}

// The coordinator and the peers have DNS names, and only the last address of each is
// reachable.
func TestNamesOfSeveralAddresses(t *testing.T) {
	c := startCoordinator(t, settings(), 2, t.TempDir(), "")
	hosts := names{"trainer.test": {"::1", "127.0.0.1"}, "w.test": {"::1", "127.0.0.1"}}
	ended := c.startWorkers(2, func(cfg *worker.Config) {
		cfg.Lookup = hosts.lookup
		cfg.Coordinators = []string{"trainer.test:" + portOf(t, c.addr)}
		cfg.Advertise = "w.test:" + portOf(t, cfg.Listener.Addr().String())
	})
	c.finish()
	for _, e := range ended {
		assert.NoError(t, <-e, "worker")
	}
}

// The coordinator's name starts to resolve after the worker has logged the lookup failure.
func TestNameThatResolvesLater(t *testing.T) {
	c := startCoordinator(t, settings(), 1, t.TempDir(), "")
	var exists atomic.Bool
	hosts := names{"trainer.test": {"127.0.0.1"}}
	_, ended := c.startWorker("w0", func(cfg *worker.Config) {
		cfg.Logger = testLogger(t, "w0", c.logged)
		cfg.Coordinators = []string{"trainer.test:" + portOf(t, c.addr)}
		cfg.Lookup = func(ctx context.Context, host string) ([]string, error) {
			if !exists.Load() {
				return names{}.lookup(ctx, host)
			}
			return hosts.lookup(ctx, host)
		}
	})

	c.awaitLog("no coordinator available; retrying")
	exists.Store(true)
	c.finish()
	assert.NoError(t, <-ended, "worker")
}

// With unresponsive replicas, the worker logs a warning before its first round of attempts ends.
func TestEarlyWarningForUnresponsiveReplicas(t *testing.T) {
	t.Parallel() // It mostly waits for a timeout.
	silent := func() string {
		l := listen(t, "127.0.0.1:0") // Connections are accepted but never served.
		t.Cleanup(func() { l.Close() })
		return l.Addr().String()
	}

	c := &cluster{t: t, logged: make(chan string, 64)}
	stop, ended := c.startWorker("w0", func(cfg *worker.Config) {
		cfg.Logger = testLogger(t, "w0", c.logged)
		cfg.Coordinators = []string{silent(), silent(), silent(), silent()}
	})

	attempts := 0
	for m := <-c.logged; m != "no coordinator available; retrying"; m = <-c.logged {
		if m == "replica did not accept the worker" {
			attempts++
		}
	}

	assert.GreaterOrEqual(t, attempts, 1)
	assert.LessOrEqual(t, attempts, 2)

	stop()
	err := <-ended
	assert.ErrorContains(t, err, "context canceled", "worker")
}
