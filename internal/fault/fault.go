// Package fault classifies errors: whether a retry can fix one, whether a computed value has
// diverged ([NumericError]), and whether it was a panic ([PanicError]), which a server catches to
// fail one request and continue.
package fault

import (
	"errors"
	"io/fs"
	"slices"
	"syscall"
)

// IsPermanent reports whether the same command would fail again. The default is no: an error is
// permanent only if it has a method Permanent that returns true, and no I/O error has caused it.
//
// Code marks invalid flags, paths that do not exist and invalid content as permanent. It need not
// check whether the content was read completely, provided that it wraps the error of the read.
func IsPermanent(err error) bool {
	var marked interface{ Permanent() bool }
	return errors.As(err, &marked) && marked.Permanent() && !IsIO(err)
}

// Permanent marks an error, which may be nil, as one that a retry cannot fix, such as invalid
// training data. An I/O error in its tree overrides the mark.
func Permanent(err error) error {
	if err == nil {
		return nil
	}
	return permanentError{err}
}

type permanentError struct{ error }

func (e permanentError) Unwrap() error   { return e.error }
func (e permanentError) Permanent() bool { return true }

// Transient marks an error as one that must not fail the job, even if it wraps a permanent one.
func Transient(err error) error { return transientError{err} }

type transientError struct{ error }

func (e transientError) Unwrap() error   { return e.error }
func (e transientError) Permanent() bool { return false }

// Missing marks an error as the report of a file or directory that does not exist.
func Missing(err error) error { return missingError{err} }

type missingError struct{ error }

func (e missingError) Unwrap() error { return e.error }

// IsMissing reports whether err means that a path does not exist, rather than that it is unusable.
func IsMissing(err error) bool {
	return errors.As(err, new(missingError)) || errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR)
}

// invalidPath lists the errors that describe a path rather than the storage behind it.
var invalidPath = []syscall.Errno{syscall.ENOENT, syscall.ENOTDIR, syscall.EISDIR, syscall.ELOOP, syscall.ENAMETOOLONG}

// IsIO reports whether a system call has failed anywhere in the tree of err, for another reason
// than an invalid path. Such an error says nothing about a file's existence or content.
func IsIO(err error) bool {
	switch e := err.(type) {
	case syscall.Errno:
		return !slices.Contains(invalidPath, e)
	case interface{ Unwrap() error }:
		return IsIO(e.Unwrap())
	case interface{ Unwrap() []error }:
		return slices.ContainsFunc(e.Unwrap(), IsIO)
	}
	return false
}

// IsDisk reports whether err means that a disk is full, read-only or has failed.
func IsDisk(err error) bool {
	faults := []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EROFS, syscall.EIO, syscall.ESTALE}
	return slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) })
}

// IsFull reports whether err means that a disk or a quota is full.
func IsFull(err error) bool { return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT) }

// ErrGPULost matches an error that has destroyed the process's CUDA context. CUDA offers no way to
// recover, so the process must exit: only a new one can use the GPU again.
var ErrGPULost = errors.New("the GPU's context is lost")
