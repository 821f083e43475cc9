package job

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/model/hub"
)

// CheckRoots returns an error if a path in the settings, or a symbolic link below one, leads
// outside the root directories. Hub names are always allowed, and nil roots allow everything.
func (s Settings) CheckRoots(roots []string) error {
	if roots == nil {
		return nil
	}
	c := rootChecker{seen: map[string]bool{}}
	for _, root := range roots {
		c.roots = append(c.roots, resolve(root))
	}
	paths := []string{s.Tokenizer, s.Data, s.Init}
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
	roots []string
	seen  map[string]bool
}

func (c rootChecker) check(path string) error {
	target := resolve(path)
	if !slices.ContainsFunc(c.roots, func(root string) bool {
		rel, err := filepath.Rel(root, target)
		return err == nil && filepath.IsLocal(rel)
	}) {
		return fmt.Errorf("%s leads outside the coordinator's data roots %q; move it or add a root", path, c.roots)
	}
	if c.seen[target] {
		return nil
	}
	c.seen[target] = true
	return filepath.WalkDir(target, func(at string, e fs.DirEntry, err error) error {
		switch {
		case errors.Is(err, fs.ErrPermission):
			if _, denied := os.Stat(at + "/."); denied != nil {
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
