package cluster

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"
)

// Idle connections beyond the pending limit affect neither new nor existing workers.
func TestIdleConnectionsDoNotBlockWorkers(t *testing.T) {
	s := settings()
	prompt, job := reference(t, s)
	c := startCoordinator(t, s, 2, t.TempDir(), "")
	c.startWorker("a", nil)
	c.awaitLog("worker joined")

	for range 400 {
		conn, err := net.Dial("tcp", c.addr)
		require.NoError(t, err)
		defer conn.Close()
	}

	c.awaitLog("pending connection limit reached; closed connections with no handshake")
	c.startWorker("b", nil)
	c.finish()
	c.mustEqual(prompt, job)
}
