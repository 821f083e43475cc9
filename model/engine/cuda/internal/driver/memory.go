//go:build gpu && cgo

package driver

// #cgo noescape gpu_upload
// #cgo nocallback gpu_upload
// #cgo noescape gpu_download
// #cgo nocallback gpu_download
// #include "gpu.h"
import "C"

import (
	"cmp"
	"errors"
	"fmt"
	"unsafe"

	"gorgonia.org/cu"

	"github.com/dptune/dpt/model/engine"
)

// ringBytes is the maximum size of pending uploads.
const ringBytes = C.RING_SEGMENTS * C.RING_SEGMENT

// Pointer is a device address.
type Pointer uint64

// Free returns the free and total device memory in bytes.
func (d *Device) Free() (free, total int64, err error) {
	err = d.do(func() (err error) {
		free, total, err = cu.MemInfo()
		return err
	})
	if err != nil {
		return 0, 0, fmt.Errorf("read the GPU's free memory: %w", err)
	}
	return free, total, nil
}

// Alloc allocates n uninitialized bytes, aligned to 256. The error may wrap ErrOutOfMemory.
func (d *Device) Alloc(n int) (Pointer, error) {
	var p cu.DevicePtr
	err := d.do(func() (err error) {
		p, err = cu.MemAlloc(int64(max(n, 1)))
		return err
	})
	if errors.Is(err, known(cu.OutOfMemory)) {
		free, total, _ := d.Free()
		return 0, fmt.Errorf("%w: want %s, found %s free of %s", ErrOutOfMemory,
			size(int64(n)), size(free), size(total))
	}

	if err != nil {
		return 0, fmt.Errorf("allocate %s on the GPU: %w", size(int64(n)), err)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.memory[Pointer(p)] = n
	return Pointer(p), nil
}

// size formats a byte count in binary units, to match nvidia-smi.
func size(n int64) string {
	if n < 1<<30 {
		return fmt.Sprintf("%.1f MiB", float64(n)/(1<<20))
	}
	return fmt.Sprintf("%.1f GiB", float64(n)/(1<<30))
}

// Release frees an allocation after pending launches finish. Releasing 0 is a no-op.
func (d *Device) Release(p Pointer) {
	if p == 0 {
		return
	}

	d.mu.Lock()
	_, ours := d.memory[p]
	delete(d.memory, p)
	d.mu.Unlock()

	if !ours { // released before, or by Close
		return
	}

	err := d.do(func() error {
		// MemFree may wait for the launches itself, but does not promise to.
		return cmp.Or(d.stream.Synchronize(), cu.MemFree(cu.DevicePtr(p)))
	})
	if err != nil {
		d.Fail(fmt.Errorf("release memory of the GPU: %w", err))
	}
}

// Fill sets n bytes to value.
func (d *Device) Fill(p Pointer, value byte, n int) {
	if n == 0 || d.Err() != nil {
		return
	}
	err := d.do(func() error { return cu.MemsetD8Async(cu.DevicePtr(p), value, int64(n), d.stream) })
	if err != nil {
		d.Fail(fmt.Errorf("fill %d bytes of the GPU's memory: %w", n, err))
	}
}

// Copy copies n bytes between non-overlapping device ranges.
func (d *Device) Copy(dst, src Pointer, n int) {
	if n == 0 || d.Err() != nil {
		return
	}
	err := d.do(func() error {
		return cu.MemcpyDtoDAsync(cu.DevicePtr(dst), cu.DevicePtr(src), int64(n), d.stream)
	})
	if err != nil {
		d.Fail(fmt.Errorf("copy %d bytes within the GPU's memory: %w", n, err))
	}
}

// Upload enqueues a copy of n bytes to the device through pinned memory. src may be reused
// immediately.
func (d *Device) Upload(dst Pointer, src unsafe.Pointer, n int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if n == 0 || d.err != nil {
		return
	}
	if err := check(C.gpu_upload(d.gpu, C.uint64_t(dst), (*C.char)(src), C.size_t(n))); err != nil {
		d.err = fmt.Errorf("copy %d bytes to the GPU: %w", n, err)
	}
}

// Download waits for pending work and copies n bytes from the device, or returns the deferred
// error.
func (d *Device) Download(dst unsafe.Pointer, src Pointer, n int) error {
	if d.Err() != nil {
		return d.Synchronize()
	}
	failed := check(C.gpu_download(d.gpu, (*C.char)(dst), C.uint64_t(src), C.size_t(n)))
	if failed == nil {
		return nil
	}
	if err := d.Synchronize(); err != nil { // An earlier launch failed.
		return err
	}
	return &engine.DeviceError{Err: fmt.Errorf("copy %d bytes from the GPU: %w", n, failed)}
}
