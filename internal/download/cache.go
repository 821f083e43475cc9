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

// Cache is a directory of directories that came over a network and can come again, such as models.
// Several processes share it. One that has an entry open keeps it; of the others, those go first
// that were opened least recently.
//
// An entry NAME is the directory NAME, whole; NAME.incomplete is one that is being filled, and
// NAME.lock is locked by who fills or uses it.
type Cache struct {
	Dir    string // created with the first entry
	Max    int64  // bytes of all entries together
	Logger *slog.Logger
}

const lockSuffix = ".lock"

// Entry is an open entry of a cache.
type Entry struct {
	Dir  string // where its files are
	name string
	lock *os.File
}

// Open returns the entry of a name, which must be that of a file. If there is none, it calls fill
// with a directory to fill, in which an earlier attempt may have left files; fill calls makeRoom
// with the size of all that it brings, before it does. An entry that another process fills is
// waited for.
func (c *Cache) Open(ctx context.Context, name string,
	fill func(dir string, makeRoom func(size int64) error) error) (*Entry, error) {
	if err := os.MkdirAll(c.Dir, 0o755); err != nil {
		return nil, fmt.Errorf("cache: %w", err)
	}
	path := filepath.Join(c.Dir, name)
	for {
		// Whole: a shared lock keeps it.
		lock, err := c.lock(ctx, name, true)
		if err != nil {
			return nil, err
		}
		if _, err := os.Stat(path); err == nil {
			now := time.Now()
			_ = os.Chtimes(lock.Name(), now, now) // a cache that cannot be written can be read
			return &Entry{Dir: path, name: name, lock: lock}, nil
		}
		if err := lock.Close(); err != nil {
			return nil, err
		}

		// Fill it, unless somebody has done so meanwhile; then open it as above.
		if lock, err = c.lock(ctx, name, false); err != nil {
			return nil, err
		}
		if _, err = os.Stat(path); errors.Is(err, fs.ErrNotExist) {
			err = c.fill(name, fill)
		}
		if err := errors.Join(err, lock.Close()); err != nil {
			return nil, err
		}
	}
}

func (c *Cache) lock(ctx context.Context, name string, shared bool) (*os.File, error) {
	lock, err := Lock(ctx, filepath.Join(c.Dir, name+lockSuffix), shared, func() {
		c.Logger.Info("another process fetches the same: waiting for it", "into", filepath.Join(c.Dir, name))
	})
	if err != nil {
		return nil, fmt.Errorf("cache: %w", err)
	}
	return lock, nil
}

// fill makes an entry. The caller has its lock.
func (c *Cache) fill(name string, fill func(string, func(int64) error) error) error {
	path := filepath.Join(c.Dir, name)
	if err := os.MkdirAll(path+incomplete, 0o755); err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	if err := fill(path+incomplete, func(size int64) error { return c.makeRoom(name, size) }); err != nil {
		return err
	}
	if err := os.Rename(path+incomplete, path); err != nil {
		return fmt.Errorf("cache: %w", err)
	}
	return nil
}

// stored is an entry among others.
type stored struct {
	name string
	size int64     // in bytes
	used time.Time // when it was last opened
}

// makeRoom removes entries that nobody has open, the one first that was opened least recently,
// until another one of a size fits.
func (c *Cache) makeRoom(name string, size int64) error {
	if size > c.Max {
		return fmt.Errorf("cache %s: %s are to come, want at most the %s that it may hold",
			c.Dir, format.Bytes(size), format.Bytes(c.Max))
	}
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
			c.Logger.Info("removed from the cache to make room", "dir", filepath.Join(c.Dir, e.name), "bytes", e.size,
				"last_used", e.used.Format(time.DateTime))
			total -= e.size
		}
	}
	if total > c.Max {
		return fmt.Errorf("cache %s: %s are in use, want room for %s more within the %s that it may hold",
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
			continue // somebody makes room, too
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

// sizeOf returns how many bytes the files below a directory have; 0 if there is none.
func sizeOf(dir string) (size int64, err error) {
	err = filepath.WalkDir(dir, func(_ string, e fs.DirEntry, err error) error {
		if err == nil && e.Type().IsRegular() {
			var info fs.FileInfo
			if info, err = e.Info(); err == nil {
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

// removeUnused removes an entry unless somebody has it open.
func (c *Cache) removeUnused(name string) (removed bool, err error) {
	path := filepath.Join(c.Dir, name)
	f, err := os.OpenFile(path+lockSuffix, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	} else if err != nil {
		return false, err
	}
	if err := lock(f, false); err != nil || !isAt(f, path+lockSuffix) {
		return false, f.Close()
	}
	return true, errors.Join(removeEntry(path), f.Close())
}

// removeEntry removes the entry at a path, its lock last.
func removeEntry(path string) error {
	return errors.Join(os.RemoveAll(path), os.RemoveAll(path+incomplete), os.Remove(path+lockSuffix))
}

// Close gives the entry up: it may be removed from now on.
func (e *Entry) Close() error { return e.lock.Close() }

// Discard removes an entry whose files are damaged, so that the next Open fills it again, and
// closes it. Others that have it open keep the files that they have open.
func (e *Entry) Discard() error {
	var err error
	if isAt(e.lock, e.lock.Name()) { // else somebody else has found the same
		err = removeEntry(e.Dir)
	}
	return errors.Join(err, e.Close())
}
