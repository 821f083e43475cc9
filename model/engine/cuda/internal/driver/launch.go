//go:build gpu && cgo

package driver

// #cgo noescape gpu_launch
// #cgo nocallback gpu_launch
// #include "gpu.h"
import "C"

import (
	"errors"
	"fmt"
	"unsafe"

	"gorgonia.org/cu"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/engine"
)

// Grid holds the grid dimensions of a launch. Zero means 1.
type Grid struct{ X, Y, Z int }

// kernel is a function of the loaded modules.
type kernel struct {
	function unsafe.Pointer // CUfunction
	shared   int            // current dynamic shared memory limit in bytes
}

// Load loads a cubin or PTX image.
func (d *Device) Load(image []byte) error {
	var m cu.Module
	err := d.do(func() (err error) {
		m, err = cu.LoadData(string(image))
		return err
	})
	if err != nil {
		return fmt.Errorf("load kernels for compute capability %d.%d: %w", d.info.Major, d.info.Minor, err)
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.modules = append(d.modules, m)
	return nil
}

// Launch enqueues a kernel with one-dimensional blocks and `shared` bytes of dynamic shared memory.
// Its single argument is the size bytes at args, which may be reused immediately.
func (d *Device) Launch(name string, grid Grid, threads, shared int, args unsafe.Pointer, size uintptr) {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.err != nil {
		return
	}

	k, err := d.kernel(name, shared)
	if err == nil {
		d.last = name
		err = check(C.gpu_launch(d.gpu, k.function, C.uint(max(grid.X, 1)), C.uint(max(grid.Y, 1)),
			C.uint(max(grid.Z, 1)), C.uint(threads), C.uint(shared), (*C.char)(args), C.size_t(size)))
	}

	if err != nil {
		d.err = fmt.Errorf("launch kernel %s with %d×%d×%d blocks of %d threads and %d bytes of shared memory: %w",
			name, max(grid.X, 1), max(grid.Y, 1), max(grid.Z, 1), threads, shared, err)
	}
}

// kernel looks up a kernel and raises its shared memory limit if needed.
func (d *Device) kernel(name string, shared int) (*kernel, error) {
	k := d.kernels[name]
	if k == nil {
		err := d.do(func() (err error) {
			var f cu.Function
			for _, m := range d.modules {
				f, err = m.Function(name)
				if err == nil {
					k = &kernel{function: handle(f)}
					return nil
				}
			}
			return err
		})
		if err != nil {
			return nil, err
		}
		if k == nil {
			return nil, fmt.Errorf("no kernels are loaded")
		}
		d.kernels[name] = k
	}

	if shared > k.shared {
		if err := check(C.gpu_share(d.gpu, k.function, C.int(shared))); err != nil {
			return nil, err
		}
		k.shared = shared
	}

	return k, nil
}

// Synchronize waits for pending work and returns the deferred error.
func (d *Device) Synchronize() error {
	broken := d.do(d.stream.Synchronize)
	d.mu.Lock()
	defer d.mu.Unlock()

	if broken != nil && d.lost == nil {
		d.lost = &engine.DeviceError{Err: d.lostError(broken)}
	}
	if d.lost != nil {
		d.err = d.lost
		return d.lost
	}
	if d.err == nil {
		return nil
	}

	err := &engine.DeviceError{Err: d.err}
	d.err = nil
	return err
}

// lostError explains a failed synchronization. Kernels run asynchronously, so any earlier one may be
// the cause. The caller must hold d.mu.
func (d *Device) lostError(cause error) error {
	err := fmt.Errorf("%w: %w: the last kernel launched was %q; with CUDA_LAUNCH_BLOCKING=1 the error names the one "+
		"that failed", fault.ErrGPULost, cause, d.last)
	if errors.Is(d.err, cause) { // The failed call has been recorded.
		err = fmt.Errorf("%w: %w", fault.ErrGPULost, d.err)
	}
	if d.usedLt {
		return fmt.Errorf("%w; if this repeats, set DPT_LIBCUBLASLT=none to rule out cuBLASLt", err)
	}
	return err
}

// Fail records a deferred error.
func (d *Device) Fail(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.err == nil {
		d.err = err
	}
}

// Err returns the deferred error without clearing it.
func (d *Device) Err() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}
