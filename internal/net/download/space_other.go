//go:build !linux

package download

// freeSpace is not implemented on this platform.
func freeSpace(string) int64 { return -1 }
