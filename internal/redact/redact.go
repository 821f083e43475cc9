package redact

import (
	"errors"
	"io/fs"
	"strings"
	"syscall"
)

// ContentsError is an error about what a file holds. Its text may quote the file, and so is for
// those who may read it: others get what Withhold leaves.
type ContentsError struct {
	At  string // what was read: a file, or a line of it
	Err error
}

func (e *ContentsError) Error() string { return e.Err.Error() }
func (e *ContentsError) Unwrap() error { return e.Err }

// Contents marks an error as one about what a file holds; nil stays nil. An error that is marked
// already knows better what was read.
func Contents(at string, err error) error {
	if err == nil {
		return nil
	}
	if inner, ok := errors.AsType[*ContentsError](err); ok {
		at = inner.At
	}
	return &ContentsError{at, err}
}

// Message is the text of an error without what a ContentsError may quote. That a file cannot be
// opened, and why, stays.
func Message(err error) string {
	c, ok := errors.AsType[*ContentsError](err)
	if !ok {
		return err.Error()
	}
	public := c.At + " cannot be used, and the log of the process that has read it says why"
	if r, ok := errors.AsType[SafeError](c.Err); ok {
		public = c.At + ": " + string(r)
	} else if errno, ok := errors.AsType[syscall.Errno](c.Err); ok {
		public = c.At + ": " + errno.Error()
	} else if errors.Is(c.Err, fs.ErrNotExist) {
		public = c.At + ": " + fs.ErrNotExist.Error()
	}
	before, after, found := strings.Cut(err.Error(), c.Error())
	if !found {
		return public
	}
	return before + public + after
}

// SafeError is why this package does not read a file. It quotes nothing.
type SafeError string

func (r SafeError) Error() string { return string(r) }
