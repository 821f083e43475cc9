//go:build !linux

package download

// freeSpace is not known here.
func freeSpace(string) int64 { return -1 }
