package replica

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"runtime/debug"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"

	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/internal/fault"
)

// Stopped is a read-only view of the log of a replica that is not running.
type Stopped struct {
	// Machine has all log entries applied. In a replicated cluster, the last ones may be
	// uncommitted.
	Machine *fsm.Machine
	log     *checkedLog
	members raft.Configuration // members is the latest configuration.
}

func newStopped(path string, store LogStore) *Stopped {
	return &Stopped{Machine: fsm.New(), log: &checkedLog{path: path, store: store, fail: func(error) {}}}
}

// OpenStopped reads the log in a state directory. The caller must close the result.
func OpenStopped(dir string, logger *slog.Logger) (s *Stopped, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("state directory %s: %w", dir, err)
		}
	}()
	panickedOnFault := debug.SetPanicOnFault(true)
	defer debug.SetPanicOnFault(panickedOnFault)
	defer func() {
		if r := recover(); r != nil { // bbolt panics on some corrupt pages.
			s = nil
			err = fmt.Errorf("%w: %v", errCorrupt, r)
		}
	}()

	if _, err := checkFormat(dir); err != nil {
		return nil, err
	}

	path := filepath.Join(dir, "raft.db")
	info, err := os.Stat(path)
	if err == nil && info.Size() == 0 { // The first attempt to create the log may have failed.
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, fmt.Errorf("read the raft log of a coordinator's state directory such as OUT/state: %w", err)
	}

	options := &bbolt.Options{Timeout: lockTimeout, ReadOnly: true, FreelistType: bbolt.FreelistMapType}
	if err := withBolt(path, options, checkExtent); err != nil {
		return nil, err
	}

	store, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options})
	if err != nil {
		return nil, fmt.Errorf("open raft log %s: %w", path, err)
	}

	s = newStopped(path, store)
	if err := s.replay(&snapshotDir{dir: filepath.Join(dir, snapshotsDir), logger: logger}); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Peek returns the state of a single coordinator's log without changing a file. It returns an
// error only if Open would refuse the directory after writing to it. If there is no readable log, both
// results are nil, and Open creates one or reports why it cannot.
func Peek(dir string, logger *slog.Logger) (*fsm.Machine, error) {
	s, err := OpenStopped(dir, slog.New(slog.DiscardHandler))
	if err != nil {
		return nil, nil
	}
	defer s.Close()

	snapshots := &snapshotDir{dir: filepath.Join(dir, snapshotsDir), logger: logger}
	if err := snapshots.refuseLaterThan(s.log); fault.IsPermanent(err) {
		return nil, fmt.Errorf("state directory %s: %w", dir, err)
	}
	return s.Machine, nil
}

// replay applies the newest snapshot and the entries after it.
func (s *Stopped) replay(snapshots raft.SnapshotStore) error {
	list, err := snapshots.List()
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	first, err := s.log.FirstIndex()
	if err != nil {
		return err
	}

	last, err := s.log.LastIndex()
	if err != nil {
		return err
	}

	restored := uint64(0) // This is the last index that the snapshot covers.
	if len(list) > 0 {
		if err := s.restore(snapshots, list[0].ID); err != nil {
			return err
		}
		s.members = list[0].Configuration
		if stale, err := hasStaleTail(s.log, list[0]); stale || err != nil {
			return err
		}
		restored = list[0].Index
	}

	if last > restored && first > restored+1 {
		return fmt.Errorf("%w: the log starts at entry %d, the last good snapshot ends at %d",
			errCorrupt, first, restored)
	}

	for index := restored + 1; index <= last; index++ {
		var entry raft.Log
		if err := s.log.GetLog(index, &entry); err != nil {
			return err
		}
		if entry.Type == raft.LogConfiguration {
			s.members = raft.DecodeConfiguration(entry.Data)
		}
		if entry.Type != raft.LogCommand {
			continue
		}

		_, err := s.Machine.Apply(entry.Data)
		if err != nil && !errors.Is(err, fsm.ErrRejected) {
			return fmt.Errorf("entry %d: %w", index, err)
		}
	}

	return nil
}

// restore replaces the machine's state with a snapshot.
func (s *Stopped) restore(snapshots raft.SnapshotStore, id string) error {
	_, from, err := snapshots.Open(id)
	if err != nil {
		return err
	}
	defer from.Close()

	data, err := io.ReadAll(from)
	if err != nil {
		return err
	}
	return s.Machine.Restore(data)
}

// Close closes the log.
func (s *Stopped) Close() error { return s.log.close() }
