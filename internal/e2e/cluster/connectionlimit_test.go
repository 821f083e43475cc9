package cluster

import (
	"net"
	"testing"
)

// More silent connections than there are places keep no worker out, and do not disturb those that
// have joined.
func TestSilentConnectionsKeepNobodyOut(t *testing.T) {
	s := settings()
	prompt, job := undisturbed(t, s)
	c := startCoordinator(t, s, 2, t.TempDir(), "")
	c.startWorker("a", nil)
	c.awaitLog("worker joined")
	for range 400 {
		conn, err := net.Dial("tcp", c.addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
	}
	c.awaitLog("pending connection limit reached; closed connections with no handshake")
	c.startWorker("b", nil)
	c.finish()
	c.mustEqual(prompt, job)
}
