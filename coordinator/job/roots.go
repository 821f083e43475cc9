package job

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/hub"
)

// CheckRoots returns an error if a path in the settings, or a symbolic link below one, leads
// outside the root directories. Hub names are always allowed, and nil roots allow everything.
//
// It only gives users an early error. [fsutil.Roots] enforces the roots when each file is opened.
func (s Settings) CheckRoots(roots []string) error {
	if roots == nil {
		return nil
	}

	c := rootChecker{roots: roots, seen: map[string]bool{}}
	paths := []string{s.Tokenizer, s.ValData, s.Init}
	if !hub.IsDataURL(s.Data) {
		paths = append(paths, s.Data)
	}
	if !hub.IsName(s.Model) {
		paths = append(paths, s.Model)
	}

	for _, path := range paths {
		if path == "" {
			continue
		}
		// Readers disagree on whether ".." applies before or after a symbolic link.
		if slices.Contains(strings.Split(filepath.ToSlash(path), "/"), "..") {
			return fmt.Errorf(`%s contains ".."; use a clean path`, path)
		}
		if err := c.check(path); err != nil {
			return err
		}
	}

	return nil
}

type rootChecker struct {
	roots fsutil.Roots
	seen  map[string]bool
}

func (c rootChecker) check(path string) error {
	root, rel, ok := c.roots.Locate(path)
	if !ok {
		return fmt.Errorf("%s leads outside the coordinator's data roots %q; move it or add a root", path, c.roots)
	}

	target := filepath.Join(root, rel)
	if c.seen[target] {
		return nil
	}

	c.seen[target] = true
	return filepath.WalkDir(target, func(at string, e fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrPermission):
			// A directory that can be traversed but not listed may hide links, so it is an error.
			_, errEnter := os.Stat(at + "/.")
			if errEnter != nil {
				return nil // Nothing below it can be opened either, as in lost+found.
			}
		case errors.Is(err, fs.ErrNotExist):
			return nil // Loading reports missing files.
		case err == nil && e.Type()&fs.ModeSymlink != 0:
			return c.check(at)
		}
		return err
	})
}
