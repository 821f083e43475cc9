//go:build !linux

package jobprocess

import "os"

// executable names the running program.
func executable() (string, error) { return os.Executable() }

// limitMemory does nothing on this platform.
func limitMemory(int64) error { return nil }
