package fsutil

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"syscall"

	"github.com/google/renameio/v2"
)

// WriteFileAtomic durably replaces path with data. A concurrent reader, or a reader after a crash,
// sees either the old file or the complete new one. The directory must exist. A failed write leaves
// path unchanged and removes its temporary file.
//
// Only a regular file is ever replaced. A symbolic link stands for its target, and a pipe, a device
// or an open descriptor such as /dev/stdout is written directly.
func WriteFileAtomic(path string, data []byte) error { return WriteFileAtomicMode(path, data, 0o666) }

// WriteFileAtomicMode is like [WriteFileAtomic], but creates the file with perm (before umask).
func WriteFileAtomicMode(path string, data []byte, perm fs.FileMode) error {
	return writeAtomic(path, perm, func(w io.Writer) error {
		_, err := w.Write(data)
		return err
	})
}

// WriteAtomic is like [WriteFileAtomic], but streams the contents from write.
func WriteAtomic(path string, write func(io.Writer) error) error {
	return writeAtomic(path, 0o666, write)
}

func writeAtomic(path string, perm fs.FileMode, write func(io.Writer) error) (err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("write %s: %w", path, StripPath(err))
		}
	}()
	target, err := Target(path)
	if err != nil {
		return err
	}
	if info, err := os.Lstat(target); isDescriptor(target) || err == nil && !info.Mode().IsRegular() {
		return writeThrough(target, write)
	}

	dir := filepath.Dir(target)
	f, err := renameio.NewPendingFile(target, renameio.WithTempDir(dir), renameio.WithPermissions(perm))
	if err != nil {
		return err
	}
	defer f.Cleanup()

	w := bufio.NewWriterSize(f, 64<<10)
	if err := write(w); err != nil {
		return err
	}
	if err := w.Flush(); err != nil {
		return err
	}
	if err := f.CloseAtomicallyReplace(); err != nil {
		return err
	}
	return SyncDir(dir)
}

// Target returns the file that a write to path reaches, which need not exist. It follows symbolic
// links up to an open descriptor, whose link may name a deleted file or none at all.
func Target(path string) (string, error) {
	const maxLinks = 40
	for range maxLinks {
		link, err := os.Readlink(path)
		if err != nil || isDescriptor(path) {
			return path, nil // The write reports any other problem.
		}

		// Stat fails if the kernel would not follow the link, as with another user's link in /tmp.
		if _, err := os.Stat(path); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
		if !filepath.IsAbs(link) {
			dir, err := filepath.EvalSymlinks(filepath.Dir(path))
			if err != nil {
				return "", err
			}
			link = filepath.Join(dir, link)
		}
		path = link
	}
	return "", syscall.ELOOP
}

// descriptorName matches the names of a process's open files.
var descriptorName = regexp.MustCompile(`^/(dev|proc/[^/]+)/fd/[0-9]+$`)

func isDescriptor(path string) bool { return descriptorName.MatchString(path) }

// writeThrough writes to an existing file in place. It appends, because a descriptor's file may
// hold the program's other output.
func writeThrough(path string, write func(io.Writer) error) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_APPEND, 0)
	if err != nil {
		return err
	}
	w := bufio.NewWriterSize(f, 64<<10)
	return cmp.Or(write(w), w.Flush(), f.Close())
}

// tempName matches the temporary files of renameio: a dot, the target's name and a random int64.
// Requiring 15 digits misses one name in 90,000, but spares a user's files that end in a timestamp.
var tempName = regexp.MustCompile(`^\..+\.[a-z]+[0-9]{15,19}$`)

// RemoveTempFiles removes the temporary files that interrupted atomic writes left in dir. The
// caller must be the only writer in dir. A missing directory is not an error.
func RemoveTempFiles(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return err
	}

	for _, e := range entries {
		if e.Type().IsRegular() && tempName.MatchString(e.Name()) {
			if err := os.Remove(filepath.Join(dir, e.Name())); err != nil {
				return err
			}
		}
	}

	return nil
}

// SyncDir makes renames and file creations in dir durable. It succeeds on file systems that do not
// support syncing a directory.
func SyncDir(dir string) error {
	d, err := os.Open(dir)
	if err != nil {
		return err
	}
	if err := d.Sync(); err != nil && !errors.Is(err, errors.ErrUnsupported) && !errors.Is(err, syscall.EINVAL) {
		d.Close()
		return err
	}
	return d.Close()
}

// StripPath removes the operation and path that package os adds to an error, for callers whose own
// message already names the path.
func StripPath(err error) error {
	switch e := err.(type) {
	case *fs.PathError:
		return e.Err
	case *os.LinkError:
		return e.Err
	}
	return err
}
