package replica

import (
	"bytes"
	"testing"
	"testing/synctest"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// If a local snapshot ended after the installation of a newer one, raft would forget acknowledged entries.
func TestSnapshotsDoNotOverlap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := newMachine(nil)
		receiver := &transport{node: &Node{machine: m}, closed: make(chan struct{})}
		local, err := m.Snapshot()
		require.NoError(t, err)

		received := make(chan raft.RPC, 1)
		request := raft.RPC{Reader: bytes.NewReader(nil), RespChan: make(chan raft.RPCResponse, 1)}
		go receiver.receiveSnapshot(request, received)
		synctest.Wait()
		assert.Empty(t, received, "the installation has begun during a local snapshot")

		local.Release()
		installation := <-received
		_, err = m.Snapshot()
		assert.ErrorIs(t, err, raft.ErrNothingNewToSnapshot, "during the installation")

		installation.Respond(nil, nil)
		synctest.Wait()
		_, err = m.Snapshot()
		assert.NoError(t, err, "after the installation")
	})
}
