package replica

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/hashicorp/raft"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
)

const (
	snapshotMagic = "dptsnap1"
	snapshotExt   = ".snapshot"
	snapshotsDir  = "snapshots" // The path is relative to the state directory.
	// maxSnapshot bounds a snapshot that another replica sends.
	maxSnapshot = 512 << 20
)

// snapshotDir is a raft.SnapshotStore with one atomically written file per snapshot. A file holds
// the magic, the length of the metadata, the JSON metadata, the state machine, and a SHA-256 of all
// four. The digest must cover the metadata because a corrupt index would silently skip entries.
type snapshotDir struct {
	dir    string
	logger *slog.Logger
}

func openSnapshots(dir string, logger *slog.Logger) (*snapshotDir, error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, fmt.Errorf("snapshots: %w", err)
	}
	return &snapshotDir{dir: dir, logger: logger}, nil
}

// Create implements raft.SnapshotStore.
func (d *snapshotDir) Create(
	version raft.SnapshotVersion,
	index, term uint64,
	conf raft.Configuration,
	confIndex uint64,
	_ raft.Transport,
) (raft.SnapshotSink, error) {
	existing, err := d.ids()
	if err != nil {
		return nil, err
	}

	meta := raft.SnapshotMeta{
		Version:            version,
		ID:                 Storage{}.NameSnapshot(term, index, existing),
		Index:              index,
		Term:               term,
		Configuration:      conf,
		ConfigurationIndex: confIndex,
	}
	return &snapshotSink{dir: d, meta: meta}, nil
}

// List implements raft.SnapshotStore. It logs and skips corrupt snapshots; raft fails to start if
// it needs one of them.
func (d *snapshotDir) List() ([]*raft.SnapshotMeta, error) {
	list, bad, err := d.all()
	if err != nil {
		return nil, err
	}
	if bad != nil {
		d.logger.Error("skipping corrupt snapshot", "reason", bad)
	}
	return list[:min(len(list), keptSnapshots)], nil
}

// ids returns the IDs of all snapshots, valid or not.
func (d *snapshotDir) ids() (ids []string, err error) {
	entries, err := os.ReadDir(d.dir)
	if err != nil {
		return nil, fmt.Errorf("snapshots: %w", err)
	}
	for _, e := range entries {
		if id, ok := strings.CutSuffix(e.Name(), snapshotExt); ok {
			ids = append(ids, id)
		}
	}
	return ids, nil
}

// all returns the valid snapshots, newest first, and the errors of the others in bad.
func (d *snapshotDir) all() (list []*raft.SnapshotMeta, bad, err error) {
	ids, err := d.ids()
	if err != nil {
		return nil, nil, err
	}

	for _, id := range ids {
		meta, _, err := d.read(id)
		if fault.IsIO(err) {
			return nil, nil, err
		} else if err != nil {
			bad = errors.Join(bad, err)
			continue
		}
		list = append(list, meta)
	}

	slices.SortFunc(list, Storage{}.CompareSnapshots)
	slices.Reverse(list)
	return list, bad, nil
}

// NameSnapshot returns the ID of a new snapshot, given those that exist. A store that replaces the files
// must use it too.
//
// A recovery writes a snapshot with other members, but with the same term and index as the last. A counter
// tells which is newer. The time of day would not, because the disk may have moved to a machine whose clock
// is behind. Releases before 0.13 used milliseconds, from which the counter continues.
func (Storage) NameSnapshot(term, index uint64, existing []string) string {
	prefix := fmt.Sprintf("%d-%d-", term, index)
	var last uint64
	for _, id := range existing {
		if suffix, ok := strings.CutPrefix(id, prefix); ok {
			number, _ := strconv.ParseUint(suffix, 10, 64) // Any other file is no valid snapshot.
			last = max(last, number)
		}
	}
	return fmt.Sprint(prefix, last+1)
}

// CompareSnapshots orders snapshots from the oldest to the newest.
func (Storage) CompareSnapshots(a, b *raft.SnapshotMeta) int {
	byCounter := cmp.Or(cmp.Compare(len(a.ID), len(b.ID)), strings.Compare(a.ID, b.ID))
	return cmp.Or(cmp.Compare(a.Term, b.Term), cmp.Compare(a.Index, b.Index), byCounter)
}

// refuseLaterThan returns an error if a snapshot has a term that the log has never reached. That
// happens when a backup is copied over a later state. raft would prefer the leftover snapshot, and
// then delete those of the backup.
func (d *snapshotDir) refuseLaterThan(log raft.StableStore) error {
	term, err := log.GetUint64(termKey)
	if err != nil || term == 0 {
		return nil // Starting raft reports a log that is unreadable or lost.
	}
	list, _, err := d.all()
	if err != nil {
		return err
	}

	var later []string
	for _, meta := range list {
		if meta.Term > term {
			later = append(later, d.path(meta.ID))
		}
	}
	if later == nil {
		return nil
	}
	return fault.Permanent(fmt.Errorf("it has snapshots that are newer than raft.db, as after a backup was copied "+
		"over it; restore the backup to an empty directory, or remove %s", strings.Join(later, " and ")))
}

// Open implements raft.SnapshotStore.
func (d *snapshotDir) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, body, err := d.read(id)
	if err != nil {
		return nil, nil, err
	}
	return meta, io.NopCloser(bytes.NewReader(body)), nil
}

func (d *snapshotDir) path(id string) string { return filepath.Join(d.dir, id+snapshotExt) }

// read reads and verifies a snapshot.
func (d *snapshotDir) read(id string) (*raft.SnapshotMeta, []byte, error) {
	data, err := os.ReadFile(d.path(id))
	if err != nil {
		return nil, nil, fmt.Errorf("snapshot: %w", err)
	}

	meta, body, err := parseSnapshot(data)
	if err == nil && meta.ID != id {
		err = fmt.Errorf("%w: it holds snapshot %s", errCorrupt, meta.ID)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("snapshot %s: %w", d.path(id), err)
	}

	return meta, body, nil
}

// parseSnapshot checks a snapshot's file and returns its metadata and the encoded machine.
func parseSnapshot(data []byte) (*raft.SnapshotMeta, []byte, error) {
	headSize := len(snapshotMagic) + 4
	if len(data) < headSize+sha256.Size {
		return nil, nil, fmt.Errorf("%w: %d bytes, want at least %d", errCorrupt, len(data), headSize+sha256.Size)
	}

	content := data[:len(data)-sha256.Size]
	sum := data[len(data)-sha256.Size:]
	if got := sha256.Sum256(content); !bytes.Equal(got[:], sum) {
		return nil, nil, fmt.Errorf("%w: %d bytes have digest %x, want %x", errCorrupt, len(content), got[:6], sum[:6])
	}
	if string(content[:len(snapshotMagic)]) != snapshotMagic {
		return nil, nil, fmt.Errorf("starts with %q, want %q", content[:len(snapshotMagic)], snapshotMagic)
	}

	metaSize := uint64(binary.LittleEndian.Uint32(content[len(snapshotMagic):]))
	if metaSize > uint64(len(content)-headSize) {
		return nil, nil, fmt.Errorf("%w: %d bytes of metadata in a file of %d", errCorrupt, metaSize, len(data))
	}

	meta := new(raft.SnapshotMeta)
	if err := json.Unmarshal(content[headSize:headSize+int(metaSize)], meta); err != nil {
		return nil, nil, fmt.Errorf("metadata: %w", err)
	}
	return meta, content[headSize+int(metaSize):], nil
}

// snapshotSink buffers a snapshot in memory until Close. It is not safe for concurrent use.
type snapshotSink struct {
	dir  *snapshotDir
	meta raft.SnapshotMeta
	body bytes.Buffer
	done bool // done is set by Close and Cancel.
}

// ID implements raft.SnapshotSink.
func (s *snapshotSink) ID() string { return s.meta.ID }

// Write implements raft.SnapshotSink.
func (s *snapshotSink) Write(p []byte) (int, error) {
	if s.body.Len()+len(p) > maxSnapshot {
		return 0, fmt.Errorf("snapshot of %d bytes or more, want at most %d", s.body.Len()+len(p), maxSnapshot)
	}
	return s.body.Write(p)
}

// Close implements raft.SnapshotSink. The snapshot is on disk when it returns nil.
func (s *snapshotSink) Close() error {
	if s.done {
		return nil
	}

	s.done = true
	s.meta.Size = int64(s.body.Len())
	meta, err := json.Marshal(s.meta)
	if err != nil {
		return fmt.Errorf("snapshot metadata: %w", err)
	}

	data := binary.LittleEndian.AppendUint32([]byte(snapshotMagic), uint32(len(meta)))
	data = append(data, meta...)
	data = append(data, s.body.Bytes()...)
	sum := sha256.Sum256(data)
	if err := fsutil.WriteFileAtomic(s.dir.path(s.meta.ID), append(data, sum[:]...)); err != nil {
		return fmt.Errorf("snapshot: %w", err)
	}

	return s.dir.reap()
}

// Cancel implements raft.SnapshotSink.
func (s *snapshotSink) Cancel() error {
	s.done = true
	return nil
}

// reap removes all but the newest keptSnapshots valid snapshots.
func (d *snapshotDir) reap() error {
	list, _, err := d.all()
	if err != nil {
		return err
	}
	for _, meta := range list[min(len(list), keptSnapshots):] {
		if err := os.Remove(d.path(meta.ID)); err != nil {
			return fmt.Errorf("remove an old snapshot: %w", err)
		}
	}
	return nil
}
