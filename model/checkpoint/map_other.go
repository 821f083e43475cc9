//go:build !unix

package checkpoint

import "github.com/dptune/dpt/internal/fsutil"

// mapFile returns the contents of a regular file and a function that releases
// them; here by reading the whole file.
func mapFile(path string) (data []byte, unmap func() error, err error) {
	data, err = fsutil.ReadFile(path)
	return data, func() error { return nil }, fsutil.StripPath(err)
}
