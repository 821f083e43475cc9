package checkpoint

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/internal/fsutil"
)

// CreateDir creates dir atomically: write fills a temporary sibling directory, which is then
// renamed. It fails if dir exists and is not empty.
func CreateDir(dir string, write func(tmp string) error) (err error) {
	dir, err = filepath.Abs(dir)
	if err == nil {
		dir, err = fsutil.Target(dir)
	}
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(dir), 0o777); err != nil {
		return err
	}

	parent, err := os.MkdirTemp(filepath.Dir(dir), ".export-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(parent)) }()

	// MkdirTemp uses mode 0700, so a subdirectory is needed to get the default permissions.
	tmp := filepath.Join(parent, "export")
	if err := os.Mkdir(tmp, 0o777); err != nil {
		return err
	}
	if err := write(tmp); err != nil {
		return err
	}

	// Remove fails on a non-empty directory, but it would delete a regular file.
	if info, err := os.Stat(dir); err == nil && !info.IsDir() {
		return fmt.Errorf("%s is a file; choose a new or empty directory", dir)
	}
	if err := os.Remove(dir); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}

	return os.Rename(tmp, dir)
}

// CopyModel atomically copies the model in from to the new or empty directory dir, and adds the
// extra files, such as a tokenizer's, which the caller has read and checked.
func CopyModel(dir string, from fs.FS, extra map[string][]byte) error {
	weights, names, err := ModelFiles(from)
	if err != nil {
		return err
	}

	return CreateDir(dir, func(tmp string) error {
		for name, data := range extra {
			path := filepath.Join(tmp, filepath.FromSlash(name))
			if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
				return err
			}
			if err := os.WriteFile(path, data, 0o666); err != nil {
				return err
			}
		}

		for _, name := range append(names, weights...) {
			if err := copyFile(from, name, filepath.Join(tmp, filepath.FromSlash(name))); err != nil {
				return err
			}
		}
		return nil
	})
}

func copyFile(from fs.FS, name, to string) error {
	r, err := from.Open(name)
	if err != nil {
		return err
	}
	defer r.Close()

	content, err := fsutil.RejectPrivateKey(r)
	if err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}

	if err := os.MkdirAll(filepath.Dir(to), 0o777); err != nil {
		return err
	}

	w, err := os.Create(to)
	if err != nil {
		return err
	}

	_, err = io.Copy(w, content)
	return errors.Join(err, w.Close())
}
