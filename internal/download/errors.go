package download

import (
	"errors"
	"fmt"
	"path/filepath"
	"syscall"
	"time"

	"github.com/dptune/dpt/internal/format"
)

// ContentError means that a source has given other bytes than were announced. Nothing remains of
// them.
type ContentError struct{ Text string }

func (e *ContentError) Error() string { return e.Text }

// FinalError is a Source's error that another attempt would not change, such as a file that is not
// there.
type FinalError struct{ Err error }

func (e *FinalError) Error() string { return e.Err.Error() }
func (e *FinalError) Unwrap() error { return e.Err }

// LaterError is a Source's error with the time after which it wants to be asked again.
type LaterError struct {
	Err   error
	After time.Duration
}

func (e *LaterError) Error() string { return e.Err.Error() }
func (e *LaterError) Unwrap() error { return e.Err }

// SpaceError means that the disk has no room for a file. Nothing remains of what has come.
type SpaceError struct {
	Dir  string
	Need int64 // bytes that are still to come
	Free int64 // bytes that the disk has left; -1: not known
}

func (e *SpaceError) Error() string {
	free := "the disk is full"
	if e.Free >= 0 {
		free = "the disk has " + format.Bytes(e.Free) + " left"
	}
	return fmt.Sprintf("%s: %s, want %s more", e.Dir, free, format.Bytes(e.Need))
}

// Unwrap makes it the system's error, too.
func (e *SpaceError) Unwrap() error { return syscall.ENOSPC }

// checkSpace refuses to begin what the disk of a file has no room for.
func checkSpace(path string, need int64) error {
	dir := filepath.Dir(path)
	if free := freeSpace(dir); free >= 0 && need > free {
		return &SpaceError{Dir: dir, Need: need, Free: free}
	}
	return nil
}

// spaceError makes a *SpaceError of a write's error if the disk is full.
func spaceError(err error, path string, need int64) error {
	if errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) {
		return &SpaceError{Dir: filepath.Dir(path), Need: need, Free: -1}
	}
	return err
}
