// Package fsutil provides atomic writes and safe reads of user-supplied paths. Reads accept only
// regular files that fit in memory, because a named pipe or device could block or exhaust a server.
package fsutil

import (
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/dptune/dpt/internal/redact"
	"github.com/dptune/dpt/internal/sysmem"
)

// Open opens a regular file for reading. It never blocks on a named pipe.
func Open(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	info, err := f.Stat()
	if err == nil {
		err = checkRegular(path, info)
	}
	if err != nil {
		f.Close()
		return nil, err
	}
	return f, nil
}

// ReadFile reads a regular file that fits in the available memory.
func ReadFile(path string) ([]byte, error) {
	f, err := Open(path)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := checkSize(path, f); err != nil {
		return nil, err
	}
	return io.ReadAll(f)
}

// DirFS is like os.DirFS, but rejects special files and files larger than the available memory.
func DirFS(dir string) fs.FS { return dirFS{os.DirFS(dir), dir} }

type dirFS struct {
	fs.FS
	dir string
}

// Open implements fs.FS.
func (d dirFS) Open(name string) (fs.File, error) {
	if !fs.ValidPath(name) {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	path := filepath.Join(d.dir, filepath.FromSlash(name))
	if info, err := os.Stat(path); err != nil || info.IsDir() {
		return d.FS.Open(name)
	}
	f, err := Open(path)
	if err == nil {
		if err = checkSize(path, f); err != nil {
			f.Close()
		}
	}
	if err != nil {
		return nil, err
	}
	return f, nil
}

// Stat implements fs.StatFS without opening the file.
func (d dirFS) Stat(name string) (fs.FileInfo, error) { return fs.Stat(d.FS, name) }

func checkRegular(path string, info fs.FileInfo) error {
	if info.Mode().IsRegular() {
		return nil
	}
	kind := "a special file"
	switch mode := info.Mode(); {
	case mode.IsDir():
		kind = "a directory"
	case mode&fs.ModeNamedPipe != 0:
		kind = "a named pipe"
	case mode&fs.ModeDevice != 0:
		kind = "a device"
	}
	return &fs.PathError{Op: "open", Path: path, Err: redact.SafeError("it is " + kind + ", want a regular file")}
}

func checkSize(path string, f *os.File) error {
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := sysmem.Check(info.Size()); err != nil {
		return &fs.PathError{Op: "read", Path: path, Err: err}
	}
	return nil
}
