package fsutil

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"

	"github.com/dptune/dpt/internal/redact"
)

// Roots confines reads to a list of directories. Nil allows every path, and an empty list none.
// Symbolic links may be absolute and may lead from one root to another.
type Roots []string

// ErrOutsideRoots reports a path that leads outside all roots.
const ErrOutsideRoots = redact.SafeError("it leads outside the data roots; move it or add a root")

// Locate resolves symbolic links and returns the root that contains path, and the path within it.
func (r Roots) Locate(path string) (root, rel string, ok bool) {
	target := resolve(path)
	for _, root := range r {
		root = resolve(root)
		if rel, err := filepath.Rel(root, target); err == nil && filepath.IsLocal(rel) {
			return root, rel, true
		}
	}
	return "", "", false
}

// Stat is like [os.Stat], but confined to the roots.
func (r Roots) Stat(path string) (fs.FileInfo, error) {
	if r == nil {
		return os.Stat(path)
	}
	return inRoot(r, path, (*os.Root).Stat)
}

// openAny opens a file of any type for reading, without blocking.
func (r Roots) openAny(path string) (*os.File, error) {
	const flag = os.O_RDONLY | syscall.O_NONBLOCK
	if r == nil {
		return os.OpenFile(path, flag, 0)
	}
	return inRoot(r, path, func(root *os.Root, rel string) (*os.File, error) { return root.OpenFile(rel, flag, 0) })
}

// inRoot accesses path through an [os.Root], so a link that is swapped in after Locate cannot
// escape. It opens the root each time, because storage may be mounted there later.
func inRoot[T any](r Roots, path string, access func(*os.Root, string) (T, error)) (none T, err error) {
	dir, rel, ok := r.Locate(path)
	if !ok {
		return none, &fs.PathError{Op: "open", Path: path, Err: ErrOutsideRoots}
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return none, err
	}
	defer root.Close()
	return access(root, rel)
}

// resolve returns an absolute path without symbolic links in the part of it that exists.
func resolve(path string) string {
	path, _ = filepath.Abs(path)
	if target, err := filepath.EvalSymlinks(path); err == nil {
		return target
	}
	if parent := filepath.Dir(path); path != "" && parent != path {
		return filepath.Join(resolve(parent), filepath.Base(path))
	}
	return path
}
