package blobs

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"sync"

	"github.com/dptune/dpt/internal/fsutil"
)

// Disk is a flat directory of files. Implementations must be safe for concurrent use.
type Disk interface {
	// List returns the file names in any order. A missing directory is empty.
	List() ([]string, error)
	// Create creates a file for writing. It is an error if the file exists.
	Create(name string) (File, error)
	// Open opens a file for reading. The error wraps fs.ErrNotExist if there is no such file. A
	// reader of a file that is removed meanwhile still reads all of it.
	Open(name string) (io.ReadCloser, error)
	// Rename durably renames a file, replacing any existing one.
	Rename(from, to string) error
	// Remove removes a file. If there is none, the error is nil or wraps fs.ErrNotExist.
	Remove(name string) error
}

// File is a file being written.
type File interface {
	io.WriteCloser
	// Sync returns once all bytes written so far survive a crash.
	Sync() error
}

// Directory returns the Disk at a path of the file system.
func Directory(path string) Disk { return &directory{path: path} }

// directory is a Disk in the file system. It creates its directory with the first file.
type directory struct {
	path string

	mu      sync.Mutex
	created bool
}

func (d *directory) pathOf(name string) string { return filepath.Join(d.path, name) }

func (d *directory) List() (names []string, err error) {
	entries, err := os.ReadDir(d.path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names, err
}

func (d *directory) Create(name string) (File, error) {
	if err := d.create(); err != nil {
		return nil, err
	}
	return os.OpenFile(d.pathOf(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o644)
}

// create creates the directory so that it survives a crash.
func (d *directory) create() error {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.created {
		return nil
	}
	if err := os.MkdirAll(d.path, 0o755); err != nil {
		return err
	}
	if err := fsutil.SyncDir(filepath.Dir(d.path)); err != nil {
		return err
	}

	d.created = true
	return nil
}

func (d *directory) Open(name string) (io.ReadCloser, error) { return os.Open(d.pathOf(name)) }

func (d *directory) Rename(from, to string) error {
	if err := os.Rename(d.pathOf(from), d.pathOf(to)); err != nil {
		return err
	}
	return fsutil.SyncDir(d.path)
}

func (d *directory) Remove(name string) error { return os.Remove(d.pathOf(name)) }
