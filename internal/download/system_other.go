//go:build !unix

package download

import "os"

// lock does nothing here.
func lock(*os.File, bool) error { return nil }
