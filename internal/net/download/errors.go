package download

import (
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
)

// ContentError reports that the downloaded data has the wrong size or digest. The data is
// discarded.
type ContentError struct{ Text string }

func (e *ContentError) Error() string { return e.Text }

// PermanentError wraps a Source error that must not be retried, such as a missing file.
type PermanentError struct{ Err error }

func (e *PermanentError) Error() string { return e.Err.Error() }
func (e *PermanentError) Unwrap() error { return e.Err }

// RetryAfterError wraps a Source error with the minimum delay before a retry.
type RetryAfterError struct {
	Err   error
	After time.Duration
}

func (e *RetryAfterError) Error() string { return e.Err.Error() }
func (e *RetryAfterError) Unwrap() error { return e.Err }

// SpaceError reports insufficient disk space. The partial download is discarded.
type SpaceError struct {
	Dir  string
	Need int64 // Need is the number of bytes left to download.
	Free int64 // Free is the available space in bytes, or -1 if unknown.
}

func (e *SpaceError) Error() string {
	free := "the disk is full"
	if e.Free >= 0 {
		free = "the disk has " + format.Bytes(e.Free) + " left"
	}
	return fmt.Sprintf("%s: %s, want %s more", e.Dir, free, format.Bytes(e.Need))
}

// Unwrap returns syscall.ENOSPC.
func (e *SpaceError) Unwrap() error { return syscall.ENOSPC }

// checkSpace checks that the file system of path has need bytes available.
func checkSpace(path string, need int64) error {
	dir := filepath.Dir(path)
	if space, known := fsutil.SpaceOf(dir); known && need > space.Free {
		return &SpaceError{Dir: dir, Need: need, Free: space.Free}
	}
	return nil
}

// spaceError converts a disk-full error into a *SpaceError.
func spaceError(err error, path string, need int64) error {
	if fault.IsFull(err) {
		return &SpaceError{Dir: filepath.Dir(path), Need: need, Free: -1}
	}
	return err
}
