// Package redact keeps file contents out of the error messages that remote clients receive.
package redact

import (
	"errors"
	"io/fs"
	"syscall"
)

// ContentsError is an error whose message may quote a file. Use Message before sending it to a
// remote client.
type ContentsError struct {
	At  string // At is the file name, optionally with a line number.
	Err error
}

func (c *ContentsError) Error() string { return c.Err.Error() }
func (c *ContentsError) Unwrap() error { return c.Err }

// Contents wraps a non-nil error in a ContentsError. If err already contains one, its more precise
// location is kept.
func Contents(at string, err error) error {
	if err == nil {
		return nil
	}
	if inner, ok := errors.AsType[*ContentsError](err); ok {
		at = inner.At
	}
	return &ContentsError{at, err}
}

// Message returns the text of err for a remote client. If err wraps a [Redacted] error, that
// error's second message stands for the whole chain, because any wrapper may quote the file too.
func Message(err error) string {
	if redacted, ok := errors.AsType[Redacted](err); ok {
		return redacted.Redacted()
	}
	return err.Error()
}

// Redacted is an error that has a second message for remote clients.
type Redacted interface {
	error
	Redacted() string
}

// Redacted returns the location and, if it is known to quote no contents, the cause.
func (c *ContentsError) Redacted() string {
	public := c.At + " is invalid; see the log of the process that read it for details"
	if r, ok := errors.AsType[SafeError](c.Err); ok {
		public = c.At + ": " + string(r)
	} else if errno, ok := errors.AsType[syscall.Errno](c.Err); ok {
		public = c.At + ": " + errno.Error()
	} else if errors.Is(c.Err, fs.ErrNotExist) {
		public = c.At + ": " + fs.ErrNotExist.Error()
	}
	return public
}

// SafeError is an error that quotes no file contents and needs no redaction.
type SafeError string

func (r SafeError) Error() string { return string(r) }

// Safe marks err as quoting no file contents. Unlike a [SafeError], the result still wraps err.
func Safe(err error) error { return markedSafe{err} }

type markedSafe struct{ error }

func (m markedSafe) Unwrap() []error { return []error{SafeError(m.Error()), m.error} }
