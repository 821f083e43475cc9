package allreduce

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/testutil"
)

// An unreachable peer is retried, but a permanent rejection is not.
func TestJoinEndsAtARefusal(t *testing.T) {
	unused := testutil.FreeAddr(t)
	refused := errors.New("it wants a certificate")
	var attempts atomic.Int32
	node := newTestNode(t, func(c *Config) {
		c.Refusal = func(addr string) error {
			assert.Equal(t, unused, addr)

			if attempts.Add(1) < 3 {
				return nil
			}
			return refused
		}
	})

	members := []Member{{ID: "a", Addr: node.Addr()}, {ID: "b", Addr: unused}}
	_, err := node.Join(context.Background(), testJob, 1, 0, members, AlgorithmDirect)
	peer := peerErrorOf(t, err)
	assert.Equal(t, Rank(1), peer.Rank, "join")
	assert.Equal(t, "b", peer.ID, "join")
	assert.Equal(t, Joining, peer.Action, "join")
	assert.ErrorIs(t, err, refused, "join, want a PeerError about b with the refusal")
	assert.Equal(t, int32(3), attempts.Load())
}
