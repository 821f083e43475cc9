package engine

import "errors"

// ErrOutOfMemory indicates that an accelerator ran out of memory. A smaller computation may still
// succeed.
var ErrOutOfMemory = errors.New("out of GPU memory")

// Accelerator is an Engine that runs ops asynchronously on a device with its own memory. Wrappers
// hide this interface, so check for it before wrapping.
type Accelerator interface {
	Engine
	// Synchronize waits for all pending ops and returns the first error since the previous
	// synchronization.
	Synchronize() error
	// Memory returns the free and total device memory in bytes.
	Memory() (free, total int64, err error)
}
