package engine

import "errors"

// ErrOutOfMemory indicates that an accelerator ran out of memory. A smaller computation may still
// succeed.
var ErrOutOfMemory = errors.New("out of GPU memory")

// ErrNoDriver indicates that the machine has no GPU driver.
var ErrNoDriver = errors.New("no NVIDIA driver")

// ErrNoGPU indicates that the driver sees no GPU, or only one that is too old.
var ErrNoGPU = errors.New("no supported GPU")

// DeviceError reports that an accelerator failed to run an op. The inputs are not at fault.
type DeviceError struct{ Err error }

func (e *DeviceError) Error() string { return e.Err.Error() }
func (e *DeviceError) Unwrap() error { return e.Err }

// Accelerator is an Engine that runs ops asynchronously on a device with its own memory. Wrappers
// hide this interface, so check for it before wrapping.
type Accelerator interface {
	Engine
	// Synchronize waits for all pending ops and returns the first error since the previous
	// synchronization. The error is a *DeviceError, as is that of a download.
	Synchronize() error
	// Memory returns the free and total device memory in bytes.
	Memory() (free, total int64, err error)
	// Failed reports, without waiting, whether ops are being dropped because one has failed.
	Failed() bool
	// Trim returns the memory of all empty workspaces to the device. Otherwise each keeps its peak,
	// so that a repeated step does not allocate.
	Trim()
}
