package fsutil

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
)

// CheckOwner returns an error if a file belongs to another user, or has any of the forbidden
// permissions.
func CheckOwner(path string, info fs.FileInfo, forbidden fs.FileMode) error {
	if owner := int(info.Sys().(*syscall.Stat_t).Uid); owner != os.Geteuid() {
		return fmt.Errorf("%s belongs to user %d, not to this user", path, owner)
	}
	if perm := info.Mode().Perm(); perm&forbidden != 0 {
		return fmt.Errorf("%s has the mode %o, so it is not private to this user", path, perm)
	}
	return nil
}

// MakeOwnDir creates a directory that only this user can modify, or makes an existing one so. It
// returns an error if the directory belongs to another user.
func MakeOwnDir(dir string) error {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	info, err := os.Stat(dir)
	if err != nil {
		return err
	}

	if err := CheckOwner(dir, info, 0); err != nil || info.Mode().Perm()&0o022 == 0 {
		return err
	}
	return os.Chmod(dir, info.Mode().Perm()&^0o022)
}

// ReadOrCreate returns the content of a private file of this user, which it first creates with data
// if it is missing. Processes that do so together all get the same content, even on NFS, because
// the complete file appears by a hard link.
func ReadOrCreate(path string, data []byte) ([]byte, error) {
	info, err := os.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		if err := linkNew(path, data); err != nil {
			return nil, fmt.Errorf("create %s: %w", path, StripPath(err))
		}
		info, err = os.Stat(path)
	}
	if err != nil {
		return nil, err
	}

	if err := CheckOwner(path, info, 0o077); err != nil {
		return nil, err
	}
	return ReadFile(path)
}

// linkNew creates a private file unless it exists.
func linkNew(path string, data []byte) error {
	f, err := os.CreateTemp(filepath.Dir(path), "."+filepath.Base(path)+"-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())

	_, err = f.Write(data)
	if err := errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Link(f.Name(), path); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return SyncDir(filepath.Dir(path))
}
