package owned

import "path/filepath"

// isInside reports whether path leads to a file below dir once symbolic links are resolved.
func isInside(dir, path string) bool {
	rel, err := filepath.Rel(resolve(dir), resolve(path))
	return err == nil && filepath.IsLocal(rel)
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
