package replica

import (
	"errors"
	"fmt"

	"github.com/hashicorp/raft"
)

// When a follower installs a snapshot, raft 1.7 keeps its old and possibly uncommitted entries,
// followed by a gap, and would replicate them as leader (hashicorp/raft, issue 697). The Raft paper
// (section 7) discards them unless the log contains the snapshot's last entry. supersedingSnapshots
// implements that rule for the entries up to the snapshot. Later ones remain until the leader overwrites
// them or the replica stops, because a running raft caches the index of its last entry.

// supersedingSnapshots is a store that removes the entries which a snapshot supersedes.
type supersedingSnapshots struct {
	raft.SnapshotStore
	logs raft.LogStore
	fail func(error) // fail stops the replica.
}

// newSupersedingSnapshots wraps store and completes any removal that a crash interrupted. raft must not
// be running.
func newSupersedingSnapshots(
	store raft.SnapshotStore, logs raft.LogStore, fail func(error),
) (*supersedingSnapshots, error) {
	s := &supersedingSnapshots{SnapshotStore: store, logs: logs, fail: fail}
	list, err := store.List()
	if err != nil || len(list) == 0 {
		return s, err
	}
	if err := s.supersede(list[0].Index, list[0].Term); err != nil {
		return s, err
	}

	stale, err := hasStaleTail(logs, list[0])
	if err != nil || !stale {
		return s, err
	}
	last, err := logs.LastIndex()
	if err != nil {
		return s, err
	}
	return s, logs.DeleteRange(list[0].Index+1, last)
}

// hasStaleTail reports whether the entries after a snapshot are from before its installation. The terms
// in a valid log never decrease.
func hasStaleTail(logs raft.LogStore, snapshot *raft.SnapshotMeta) (bool, error) {
	var next raft.Log
	err := logs.GetLog(snapshot.Index+1, &next)
	if errors.Is(err, raft.ErrLogNotFound) {
		return false, nil
	}
	return err == nil && next.Term < snapshot.Term, err
}

// supersede removes the entries up to index, unless the log has that entry with the same term.
func (s *supersedingSnapshots) supersede(index, term uint64) error {
	first, err := s.logs.FirstIndex()
	if err != nil || first == 0 || first > index {
		return err
	}

	var entry raft.Log
	err = s.logs.GetLog(index, &entry)
	switch {
	case err == nil && entry.Term == term:
		return nil
	case err != nil && !errors.Is(err, raft.ErrLogNotFound):
		return fmt.Errorf("compare the log with its snapshot: %w", err)
	}

	return s.logs.DeleteRange(first, index)
}

// Create implements raft.SnapshotStore.
func (s *supersedingSnapshots) Create(
	version raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport,
) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(version, index, term, c, at, t)
	if err != nil {
		return nil, err
	}
	return &supersedingSink{SnapshotSink: sink, store: s, index: index, term: term}, nil
}

// supersedingSink is a snapshot that is being written, with the index and term of its last entry.
type supersedingSink struct {
	raft.SnapshotSink
	store       *supersedingSnapshots
	index, term uint64
}

// Close implements raft.SnapshotSink. A failure stops the replica, because raft would retry
// indefinitely while the log grows.
func (s *supersedingSink) Close() error {
	if err := s.SnapshotSink.Close(); err != nil {
		s.store.fail(fmt.Errorf("store a snapshot: %w", err))
		return err
	}
	return s.store.supersede(s.index, s.term)
}
