//go:build !unix

package checkpoint

import "github.com/dptune/dpt/internal/fsutil"

// mapFile reads the whole file on platforms without mmap.
func mapFile(roots fsutil.Roots, path string) (data []byte, unmap func() error, err error) {
	data, err = roots.ReadFile(path)
	return data, func() error { return nil }, fsutil.StripPath(err)
}
