package coordinator

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/internal/replicatest"
	"github.com/dptune/dpt/internal/testutil"
)

// A disk that fails can end raft's goroutine, after which only a shutdown releases the term.
func TestTermEndsIfTheDiskFailsDuringAStop(t *testing.T) {
	testutil.Watchdog(t)
	node := replicatest.OpenLeader(t, t.TempDir())
	p := &process{cfg: &Config{Logger: slog.New(slog.DiscardHandler)}, node: node}
	waitForShutdown := func() error {
		for !node.Stopped() {
			time.Sleep(time.Millisecond)
		}
		return nil
	}
	failDisk := func(error) { node.Fail(errors.New("input/output error")) }

	p.endTerm(&term{task: start(waitForShutdown), stop: failDisk}, true, context.Canceled)

	assert.True(t, node.Stopped())
}

func TestOnlyReplicasGiveUpWithoutALeader(t *testing.T) {
	node := replicatest.OpenLeader(t, t.TempDir())
	require.NoError(t, node.Close()) // It now has no leader.

	p := &process{cfg: &Config{WaitTimeout: time.Minute}, node: node}
	checkAfterTimeout := func() (err error) {
		synctest.Test(t, func(*testing.T) {
			var w waits
			_ = p.checkWaits(&w)
			time.Sleep(p.cfg.WaitTimeout)
			synctest.Wait()
			err = p.checkWaits(&w)
		})
		return err
	}
	assert.NoError(t, checkAfterTimeout())

	p.cfg.Replication = &Replication{}
	assert.ErrorIs(t, checkAfterTimeout(), ErrNoLeader)
}
