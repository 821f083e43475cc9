package replica

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/fnv"
	"io"
	"os"
	"path/filepath"
	"runtime/debug"
	"time"

	"github.com/gofrs/flock"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bbolterrors "go.etcd.io/bbolt/errors"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
)

// lockTimeout is how long to wait for another process to release the file lock.
const lockTimeout = time.Second

// openBolt verifies and opens a bbolt file, creating it if necessary.
func openBolt(path string) (LogStore, error) {
	options := &bbolt.Options{Timeout: lockTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}
	if err := emptyIfHalfCreated(path); err != nil {
		return nil, openError(path, err)
	}
	if err := checkBolt(path, options); err != nil {
		return nil, err
	}
	checked, _ := os.Stat(path) // The file may not exist yet.
	store, err := raftboltdb.New(raftboltdb.Options{Path: path, BoltOptions: options})
	if err != nil {
		return nil, openError(path, err)
	}

	// Another coordinator may have replaced the file with shrinkBolt while this one waited for it.
	if opened, err := os.Stat(path); err == nil && checked != nil && !os.SameFile(checked, opened) {
		return nil, errors.Join(fmt.Errorf("raft log %s was %w; start again", path, ErrLocked), store.Close())
	}
	return store, nil
}

// The layout of the start of a bbolt file, in bytes.
const (
	pageHeader = 16 // A header of the file begins at this offset in its page.
	headerBody = 56 // Its checksum covers and follows this many bytes, which end with a transaction's ID.
	// A new file has two headers, a list of free pages and a root, which bbolt writes at once.
	initialPages = 4
)

// emptyIfHalfCreated empties a file whose creation has failed, as on a full disk, so that bbolt creates it
// again. Such a file has never held data, because the first transaction replaces the first header.
func emptyIfHalfCreated(path string) (err error) {
	isPartial := func(size int64) bool {
		return size >= pageHeader+headerBody+8 && size < int64(initialPages*os.Getpagesize())
	}
	if info, _ := os.Stat(path); info == nil || !isPartial(info.Size()) {
		return nil // Opening the file reports any error.
	}

	lock := flock.New(path, flock.SetFlag(os.O_RDWR))
	defer func() { err = errors.Join(err, lock.Close()) }()
	if locked, err := lock.TryLock(); !locked {
		return err // If that is nil, another process is creating the file.
	}
	data, err := os.ReadFile(path)
	if err != nil || !isPartial(int64(len(data))) {
		return err
	}

	header := data[pageHeader:]
	got, want := headerChecksums(header)
	if transaction := binary.NativeEndian.Uint64(header[headerBody-8:]); got != want || transaction != 0 {
		return nil
	}
	return os.Truncate(path, 0)
}

// headerChecksums returns the checksum that a header has, and the one that it records.
func headerChecksums(header []byte) (got, want uint64) {
	h := fnv.New64a()
	h.Write(header[:headerBody])
	return h.Sum64(), binary.NativeEndian.Uint64(header[headerBody:])
}

// minShrunkSize is the size in bytes up to which shrinkBolt leaves a file as it is.
const minShrunkSize = 1 << 20

// shrinkBolt atomically replaces a closed bbolt file with a copy that has no free pages, because
// bbolt never returns them to the file system.
func shrinkBolt(path string) error {
	info, err := os.Stat(path)
	if err != nil || info.Size() <= minShrunkSize {
		return err
	}

	// The lock on the original keeps other processes out until the copy is in its place.
	options := &bbolt.Options{Timeout: lockTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType}
	return withBolt(path, options, func(path string, original *bbolt.DB) error {
		shrunk := path + ".shrunk"
		_ = os.Remove(shrunk) // A crash may have left one.
		defer os.Remove(shrunk)

		err := withBolt(shrunk, options, func(_ string, db *bbolt.DB) error {
			db.AllocSize = 0 // By default, bbolt rounds the file up to a power of two or adds 16 MiB.
			return bbolt.Compact(db, original, 0)
		})
		if err != nil {
			return err
		}
		if err := os.Rename(shrunk, path); err != nil {
			return err
		}
		return fsutil.SyncDir(filepath.Dir(path))
	})
}

// checkBolt verifies the headers and pages of the file, if it exists. It converts bbolt's panics
// and memory faults on corrupt files into errors.
func checkBolt(path string, options *bbolt.Options) (err error) {
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, os.ErrNotExist):
		return nil
	case err != nil || info.Size() == 0: // The first attempt to create the log may have failed.
		return err
	}

	panickedOnFault := debug.SetPanicOnFault(true)
	defer debug.SetPanicOnFault(panickedOnFault)
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("raft log %s: %w: %v", path, errCorrupt, r)
		}
	}()

	// Check the size in read-only mode first. When opening for writing, bbolt scans for free pages
	// on its own goroutine, where a fault in a truncated file cannot be recovered.
	readOnly := *options
	readOnly.ReadOnly = true
	if err := withBolt(path, &readOnly, checkExtent); err != nil {
		return err
	}
	return withBolt(path, options, checkPages)
}

// ErrLocked reports that a running coordinator has the raft log open.
var ErrLocked = errors.New("locked by another coordinator")

// ErrNoLocks reports that nothing would keep two coordinators from writing the same raft log.
var ErrNoLocks = errors.New("its file system does not support file locks")

// openError explains why bbolt cannot open a file.
func openError(path string, err error) error {
	switch {
	case errors.Is(err, bbolterrors.ErrTimeout):
		return fmt.Errorf("raft log %s is %w; stop it or use another state directory", path, ErrLocked)
	case errors.Is(err, errors.ErrUnsupported):
		return fmt.Errorf("raft log %s: %w (%v)", path, ErrNoLocks, err) // A retry would not help.
	}
	return fmt.Errorf("open raft log %s: %w", path, err)
}

// withBolt opens a bolt file and runs check on it.
func withBolt(path string, options *bbolt.Options, check func(path string, db *bbolt.DB) error) (err error) {
	db, err := bbolt.Open(path, 0o600, options)
	if err != nil && !fault.IsIO(err) && !errors.Is(err, bbolterrors.ErrTimeout) {
		// bbolt reports some failed reads as an invalid file, so only a readable file is corrupt.
		if err := readAll(path); err != nil {
			return fmt.Errorf("raft log: %w", err)
		}
		db, err = bbolt.Open(path, 0o600, options)
		if err != nil && !fault.IsIO(err) {
			return fmt.Errorf("raft log %s: %w: %w", path, errCorrupt, err)
		}
	}
	if err != nil {
		return openError(path, err)
	}

	defer func() { err = errors.Join(err, db.Close()) }()
	return check(path, db)
}

// readAll reads a file and discards its content.
func readAll(path string) error {
	f, err := os.Open(path)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = io.Copy(io.Discard, f)
	return err
}

// checkExtent verifies both headers and checks that the file is not truncated.
func checkExtent(path string, db *bbolt.DB) error {
	if err := checkHeaders(path, db.Info().PageSize); err != nil {
		return err
	}
	return db.View(func(tx *bbolt.Tx) error {
		info, err := os.Stat(path)
		if err != nil {
			return err
		}
		if info.Size() < tx.Size() {
			return fmt.Errorf("raft log %s: %w: it has %d bytes, want the %d of its header",
				path, errCorrupt, info.Size(), tx.Size())
		}
		return nil
	})
}

// checkPages runs bbolt's consistency check.
func checkPages(path string, db *bbolt.DB) error {
	return db.View(func(tx *bbolt.Tx) error {
		var first error
		for err := range tx.Check() {
			if first == nil {
				first = fmt.Errorf("raft log %s: %w: %w", path, errCorrupt, err)
			}
		}
		return first
	})
}

// checkHeaders verifies the checksums of both meta pages. If the newer one is corrupt, bbolt
// silently falls back to the older one, which would lose an acknowledged vote or entry. A crash
// cannot corrupt a header because each fits in one sector.
func checkHeaders(path string, pageSize int) error {
	f, err := os.Open(path)
	if err != nil {
		return fmt.Errorf("raft log: %w", err)
	}
	defer f.Close()

	for i := range 2 {
		var raw [headerBody + 8]byte
		if _, err := f.ReadAt(raw[:], int64(i*pageSize)+pageHeader); fault.IsIO(err) {
			return fmt.Errorf("raft log: %w", err)
		} else if err != nil {
			return fmt.Errorf("raft log %s: %w: header %d: %w", path, errCorrupt, i, err)
		}
		if got, want := headerChecksums(raw[:]); got != want {
			return fmt.Errorf("raft log %s: %w: header %d has checksum %016x, want %016x",
				path, errCorrupt, i, got, want)
		}
	}

	return nil
}
