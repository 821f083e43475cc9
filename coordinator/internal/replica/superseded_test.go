package replica

import (
	"log/slog"
	"syscall"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// logOf returns a log with an entry for each term, from index 1. Term 0 leaves a gap.
func logOf(t *testing.T, terms ...uint64) raft.LogStore {
	t.Helper()
	logs, err := openBolt(t.TempDir() + "/raft.db")
	require.NoError(t, err)
	t.Cleanup(func() { logs.Close() })
	for i, term := range terms {
		if term == 0 {
			continue
		}
		require.NoError(t, logs.StoreLog(&raft.Log{Index: uint64(i + 1), Term: term, Type: raft.LogNoop}))
	}
	return logs
}

// storeSnapshot stores one that ends with entry 4 of term 3.
func storeSnapshot(store raft.SnapshotStore) error {
	sink, err := store.Create(1, 4, 3, raft.Configuration{}, 1, nil)
	if err != nil {
		return err
	}
	return sink.Close()
}

func TestSnapshotSupersedesEntries(t *testing.T) {
	for _, c := range []struct {
		name  string
		terms []uint64
		// These are the first remaining entries, or 0, while raft runs and after a restart.
		first, firstAfterRestart uint64
	}{
		{"the log has the snapshot's last entry", []uint64{1, 2, 3, 3, 3}, 1, 1},
		{"the log ends before", []uint64{1, 2}, 0, 0},
		{"the log has another leader's entries", []uint64{1, 2, 2, 2, 2}, 5, 0},
		{"the log has a gap", []uint64{1, 2, 0, 0, 3}, 5, 5},
	} {
		for _, crashed := range []bool{false, true} { // The crash occurs between the snapshot and the removal.
			logs := logOf(t, c.terms...)
			store := raft.NewInmemSnapshotStore()
			s, err := newSupersedingSnapshots(store, logs, nil)
			require.NoError(t, err)
			want := c.first
			if !crashed {
				err = storeSnapshot(s)
			} else {
				want = c.firstAfterRestart
				err = storeSnapshot(store)
				if err == nil {
					_, err = newSupersedingSnapshots(store, logs, nil)
				}
			}

			first, _ := logs.FirstIndex()
			require.NoErrorf(t, err, "%s, crashed %v", c.name, crashed)
			assert.Equalf(t, want, first, "%s, crashed %v", c.name, crashed)
		}
	}
}

// Replaying the stale entry would give the new snapshot an older term, so raft would restore the old one.
func TestTakeOverIgnoresStaleEntries(t *testing.T) {
	log := &checkedLog{store: OpenLog(t), fail: func(error) {}}
	require.NoError(t, log.StoreLog(&raft.Log{Index: 5, Term: 2, Type: raft.LogNoop}))

	snapshots, err := openSnapshots(t.TempDir(), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	installed, err := newMachine(nil).Snapshot()
	require.NoError(t, err)
	sink, err := snapshots.Create(1, 4, 3, raft.Configuration{}, 1, nil)
	require.NoError(t, err)
	require.NoError(t, installed.Persist(sink))

	conf := raft.DefaultConfig()
	conf.LocalID = singleID
	conf.Logger = hclogTo(slog.New(slog.DiscardHandler))
	self := raft.Server{ID: singleID, Address: singleID}
	require.NoError(t, takeOver(conf, log, snapshots, self))
	require.NoError(t, log.close())

	list, err := snapshots.List()
	require.NoError(t, err)
	assert.Equal(t, []raft.Server{self}, list[0].Configuration.Servers)
}

// A gap that a snapshot covers does not prevent startup.
func TestLastCommandStopsAtGap(t *testing.T) {
	last, err := lastCommand(logOf(t, 1, 2, 0, 0, 3))
	assert.Zero(t, last)
	assert.NoError(t, err)
}

// fullSink is a snapshot on a full disk.
type fullSink struct{ raft.SnapshotSink }

func (fullSink) Close() error { return syscall.ENOSPC }

func TestFailedSnapshotEndsReplica(t *testing.T) {
	var ended error
	store := &supersedingSnapshots{fail: func(err error) { ended = err }}
	err := (&supersedingSink{SnapshotSink: fullSink{}, store: store}).Close()
	assert.ErrorIs(t, err, syscall.ENOSPC)
	assert.ErrorIs(t, ended, syscall.ENOSPC)
}

// Earlier releases named a snapshot after the time, here that of a clock that is far ahead.
func TestLastSnapshotOfAnIndexIsTheNewest(t *testing.T) {
	dir, err := openSnapshots(t.TempDir(), slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	old := &snapshotSink{dir: dir, meta: raft.SnapshotMeta{ID: "3-4-9999999999998", Term: 3, Index: 4}}
	require.NoError(t, old.Close())

	for range 3 {
		sink, err := dir.Create(1, 4, 3, raft.Configuration{}, 1, nil)
		require.NoError(t, err)
		require.NoError(t, sink.Close())
		list, err := dir.List()
		require.NoError(t, err)
		assert.Equal(t, sink.ID(), list[0].ID)
	}
}
