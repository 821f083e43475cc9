package outputs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/coordinator/job"
)

// Files returns the slash-separated paths of a job's outputs in dir, ignoring unrelated files.
func Files(dir string) (list []string, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("output directory: %w", err)
	}
	defer root.Close()

	for _, name := range job.OutputNames {
		err := fs.WalkDir(root.FS(), name, func(at string, e fs.DirEntry, err error) error {
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err == nil && e.Type().IsRegular() && job.IsOutput(at) {
				list = append(list, at)
			}
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("output directory %s: %w", dir, err)
		}
	}

	return list, nil
}

// OpenFile opens a file listed by [Files]. For any other name, the error wraps [fs.ErrNotExist].
func OpenFile(dir, name string) (*os.File, error) {
	if !job.IsOutput(name) {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}

	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	defer root.Close()

	// Reject all symbolic links, because even one within the directory may point to a private file.
	info, err := root.Lstat(filepath.FromSlash(name))
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrNotExist}
	}

	return root.Open(filepath.FromSlash(name))
}
