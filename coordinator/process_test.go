package coordinator

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/internal/replicatest"
)

func TestOnlyReplicasGiveUpWithoutALeader(t *testing.T) {
	node := replicatest.OpenLeader(t, t.TempDir())
	require.NoError(t, node.Close()) // It now has no leader.

	p := &process{cfg: &Config{WaitTimeout: time.Minute}, node: node}
	assert.NoError(t, p.checkWaits(&waits{}))

	p.cfg.Replication = &Replication{}
	assert.ErrorIs(t, p.checkWaits(&waits{}), ErrNoLeader)
}
