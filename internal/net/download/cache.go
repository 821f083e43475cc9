package download

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/internal/format"
)

// Cache is an LRU cache of downloaded directories, such as models, shared between processes. An
// open entry is never evicted.
//
// The directory NAME is a complete entry, and NAME.incomplete is being filled. A process holds the
// exclusive lock NAME.lock while it opens, fills or removes the entry, and the shared lock
// NAME.in-use while it has the entry open. The locks are separate because an entry may stay open
// indefinitely, so no process may wait for its users. Neither is inside NAME, because NFS cannot
// remove a directory that contains an open file.
type Cache struct {
	Dir    string // Dir is created on first use.
	Max    int64  // Max is the capacity in bytes.
	Logger *slog.Logger
}

const (
	lockSuffix   = ".lock"
	inUseSuffix  = ".in-use"
	evictionLock = ".eviction"
)

// Entry is an open entry of a cache.
type Entry struct {
	Dir   string // Dir holds the entry's files.
	inUse *Lease
}

// Open returns the named entry; name must be a valid file name. On a miss it calls fill with a
// directory that may hold files from an earlier attempt. fill must call makeRoom with the entry's
// total size before writing. If another process is filling the entry, Open waits for it, unless
// it has stopped running; see [Lock].
func (c *Cache) Open(ctx context.Context, name string,
	fill func(dir string, makeRoom func(size int64) error) error) (*Entry, error) {
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return nil, fmt.Errorf("cache: %w", err)
	}

	path := filepath.Join(c.Dir, name)
	lock, err := Lock(ctx, path+lockSuffix, false, func() {
		c.Logger.Info("waiting for another process to finish the download", "into", path)
	})
	if err != nil {
		return nil, fmt.Errorf("cache: %w", err)
	}
	defer lock.Close()

	if _, err := os.Stat(path); errors.Is(err, fs.ErrNotExist) {
		err := c.fill(ctx, name, lock, fill)
		if !lock.Held() {
			return c.Open(ctx, name, fill)
		}
		if err != nil {
			return nil, err
		}
	}

	inUse, err := Lock(ctx, path+inUseSuffix, true, nil)
	if err != nil {
		return nil, fmt.Errorf("cache: %w", err)
	}

	touch(lock.Name(), time.Now())
	return &Entry{Dir: path, inUse: inUse}, nil
}

// fill creates an entry, whose exclusive lock the caller has acquired.
func (c *Cache) fill(ctx context.Context, name string, lock *Lease, fill func(string, func(int64) error) error) error {
	path := filepath.Join(c.Dir, name)
	if err := os.MkdirAll(path+incomplete, 0o755); err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	if err := fill(path+incomplete, func(size int64) error { return c.makeRoom(ctx, name, size) }); err != nil {
		return err
	}
	if !lock.Held() {
		return errLost
	}

	if err := os.Rename(path+incomplete, path); err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	return nil
}

// stored describes an entry's size in bytes and its last use.
type stored struct {
	name string
	size int64
	used time.Time
}

// makeRoom evicts unused entries, least recently used first, until size bytes fit.
func (c *Cache) makeRoom(ctx context.Context, name string, size int64) error {
	if size > c.Max {
		return fmt.Errorf("cache %s: the download of %s exceeds the capacity of %s",
			c.Dir, format.Bytes(size), format.Bytes(c.Max))
	}

	// Without this lock, an entry that another process is evicting would count as in use.
	evicting, err := Lock(ctx, filepath.Join(c.Dir, evictionLock), false, nil)
	if err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	defer evicting.Close()

	list, err := c.list()
	if err != nil {
		return fmt.Errorf("cache: %w", err)
	}

	total := size
	for _, e := range list {
		if e.name != name {
			total += e.size
		}
	}

	for _, e := range list {
		if total <= c.Max {
			return nil
		}
		if e.name == name {
			continue
		}

		removed, err := c.removeUnused(e.name)
		if err != nil {
			return fmt.Errorf("cache: %w", err)
		}

		if removed {
			c.Logger.Info("evicted from the cache", "dir", filepath.Join(c.Dir, e.name), "bytes", e.size,
				"last_used", e.used.Format(time.DateTime))
			total -= e.size
		}
	}

	if total > c.Max {
		return fmt.Errorf("cache %s: %s are in use, so another %s would exceed the capacity of %s",
			c.Dir, format.Bytes(total-size), format.Bytes(size), format.Bytes(c.Max))
	}
	return nil
}

// list returns the entries, incomplete ones too, least recently used first.
func (c *Cache) list() (list []stored, err error) {
	entries, err := os.ReadDir(c.Dir)
	if err != nil {
		return nil, err
	}

	for _, e := range entries {
		name, ok := strings.CutSuffix(e.Name(), lockSuffix)
		if !ok {
			continue
		}

		info, err := e.Info()
		if errors.Is(err, fs.ErrNotExist) {
			continue // Another process evicted it.
		} else if err != nil {
			return nil, err
		}

		s := stored{name: name, used: info.ModTime()}
		for _, dir := range []string{name, name + incomplete} {
			size, err := sizeOf(filepath.Join(c.Dir, dir))
			if err != nil {
				return nil, err
			}
			s.size += size
		}

		list = append(list, s)
	}

	slices.SortStableFunc(list, func(a, b stored) int { return a.used.Compare(b.used) })
	return list, nil
}

// sizeOf returns the total size of the files below dir, or 0 if dir does not exist.
func sizeOf(dir string) (size int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			var info fs.FileInfo
			info, err = e.Info()
			if err == nil {
				size += info.Size()
			}
		}
		if errors.Is(err, fs.ErrNotExist) {
			return nil
		}
		return err
	})
	return size, err
}

// removeUnused removes an entry unless a process is filling it or has it open.
func (c *Cache) removeUnused(name string) (removed bool, err error) {
	path := filepath.Join(c.Dir, name)
	entryLock, err := os.OpenFile(path+lockSuffix, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	defer entryLock.Close()

	busy := lock(entryLock, false) != nil
	if busy || !isAt(entryLock, path+lockSuffix) {
		return false, nil
	}

	if inUse, err := os.OpenFile(path+inUseSuffix, os.O_RDWR, 0); err == nil {
		// No process can open the entry while entryLock is held, so a single probe suffices.
		isOpen := lock(inUse, false) != nil
		if err := inUse.Close(); isOpen || err != nil {
			return false, err
		}
	} else if !errors.Is(err, fs.ErrNotExist) {
		return false, err
	}

	return true, removeEntry(path)
}

// removeEntry removes an entry's files. The caller must hold NAME.lock, which is removed last.
func removeEntry(path string) error {
	return errors.Join(os.RemoveAll(path), os.RemoveAll(path+incomplete), os.RemoveAll(path+inUseSuffix),
		os.Remove(path+lockSuffix))
}

// Close releases the entry, which allows its eviction.
func (e *Entry) Close() error { return e.inUse.Close() }

// Discard removes and closes a corrupt entry, so that the next Open fills it again. Files that
// other processes have open remain readable. If another process is already refilling the entry,
// Discard waits for it and keeps the new copy.
func (e *Entry) Discard(ctx context.Context) error {
	defer e.Close()
	lock, err := Lock(ctx, e.Dir+lockSuffix, false, nil)
	if err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	defer lock.Close()
	if !e.inUse.Held() {
		return nil
	}
	return removeEntry(e.Dir)
}
