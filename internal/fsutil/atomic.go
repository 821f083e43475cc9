package fsutil

import (
	"bufio"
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
	dir := filepath.Dir(path)
	f, err := renameio.NewPendingFile(path, renameio.WithTempDir(dir), renameio.WithPermissions(perm))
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
