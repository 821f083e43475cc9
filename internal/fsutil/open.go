// Package guard keeps what users name from stopping or ending a process that serves others: it
// opens regular files only, since a named pipe or a device may block for ever, and knows how much
// memory is free.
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

// Open opens a regular file for reading. It does not wait for the other end of a named pipe.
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

// ReadFile reads a regular file that fits into the free memory.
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

// DirFS is os.DirFS without files that are not regular, or are larger than the free memory: its
// users read them whole.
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

// Stat implements fs.StatFS, which opens nothing.
func (d dirFS) Stat(name string) (fs.FileInfo, error) { return fs.Stat(d.FS, name) }

func checkRegular(path string, info fs.FileInfo) error {
	if info.Mode().IsRegular() {
		return nil
	}
	kind := "no regular file"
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
