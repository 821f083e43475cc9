//go:build !linux

package jobprocess

import "os"

func executable() (string, error) { return os.Executable() }

func limitMemory(int64) error { return nil }
