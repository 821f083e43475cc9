package outputs

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/coordinator/job"
)

// Files returns the slash-separated paths of a job's outputs in dir. It omits the user's files,
// such as a base model in model/, because every client of the job may download the result.
func Files(dir string) (list []string, err error) {
	names, err := written(dir).Names()
	if err != nil {
		return nil, fmt.Errorf("output directory: %w", err)
	}

	for _, name := range names {
		info, err := os.Lstat(filepath.Join(dir, filepath.FromSlash(name)))
		switch {
		case errors.Is(err, fs.ErrNotExist): // The job has reserved the name, but had no use for it.
		case err != nil:
			return nil, fmt.Errorf("output directory: %w", err)
		case info.Mode().IsRegular() && job.IsOutput(name):
			list = append(list, name)
		}
	}
	return list, nil
}

// OpenFile opens a file listed by [Files]. For any other name, the error wraps [fs.ErrNotExist].
func OpenFile(dir, name string) (*os.File, error) {
	names, err := written(dir).Names()
	if err != nil {
		return nil, err
	}
	if !job.IsOutput(name) || !slices.Contains(names, name) {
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
