//go:build !linux

package subprocess

import "os"

// Executable names the running program.
func Executable() (string, error) { return os.Executable() }

// LimitMemory does nothing on this platform.
func LimitMemory(int64) error { return nil }
