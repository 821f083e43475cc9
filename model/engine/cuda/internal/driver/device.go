//go:build gpu && cgo

package driver

// #include <cuda.h>
// #include <stdlib.h>
// #include "gpu.h"
import "C"

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"reflect"
	"runtime"
	"sync"
	"unsafe"

	"gorgonia.org/cu"

	"github.com/dptune/dpt/model/engine"
)

// Device is an open GPU. It is safe for concurrent use.
//
// Launches, copies and fills run asynchronously in call order. After one fails, later ones are
// no-ops until Download or Synchronize returns and clears the error. An error that corrupts the
// context persists, and matches fault.ErrGPULost.
type Device struct {
	device  cu.Device
	info    Info
	context cu.CUContext
	stream  cu.Stream

	mu      sync.Mutex      // guards what follows
	gpu     *C.gpu          // in C's memory, which cgo need not scan at every launch
	memory  map[Pointer]int // the bytes of each allocation
	modules []cu.Module
	kernels map[string]*kernel
	last    string // the kernel launched last
	err     error  // the first failure since the last Download or Synchronize
	lost    error  // lost is the error that destroyed the context, if any.
	usedLt  bool   // usedLt is set once cuBLASLt has launched a kernel.
	closed  bool
}

// Info describes a GPU.
type Info struct {
	Index           int    // position among the visible GPUs
	Name            string // NVIDIA H100 80GB HBM3
	UUID            string // as printed by nvidia-smi -L
	PCI             string // address on the bus: 0000:3b:00.0
	Multiprocessors int
	Major, Minor    int   // compute capability
	Memory          int64 // total bytes
	Driver          int   // the newest CUDA that the driver supports, 13000 for 13.0
}

// Count returns the number of visible GPUs.
func Count() (int, error) {
	connection.Lock()
	defer connection.Unlock()
	if err := connect(); err != nil {
		return 0, err
	}
	return count()
}

func count() (int, error) {
	n, err := cu.NumDevices()
	if err != nil {
		return 0, fmt.Errorf("count the GPUs: %w", known(err))
	}
	return n, nil
}

// find verifies that the driver works and the GPU exists. The caller must hold the connection lock.
func find(index int) error {
	if err := connect(); err != nil {
		return err
	}
	n, err := count()
	if err != nil {
		return err
	}
	if index < 0 || index >= n {
		return missingError(index, n)
	}
	return nil
}

// Open opens the index-th GPU.
func Open(index int) (*Device, error) {
	connection.Lock()
	defer connection.Unlock()

	err := find(index)
	if err != nil {
		return nil, err
	}

	d := &Device{memory: map[Pointer]int{}, kernels: map[string]*kernel{}}
	d.gpu = (*C.gpu)(C.calloc(1, C.sizeof_gpu))
	runtime.AddCleanup(d, func(p unsafe.Pointer) { C.free(p) }, unsafe.Pointer(d.gpu))

	d.device, err = cu.GetDevice(index)
	if err != nil {
		return nil, fmt.Errorf("open GPU %d: %w", index, known(err))
	}

	d.info, err = describe(d.device)
	if err != nil {
		return nil, fmt.Errorf("describe GPU %d: %w", index, known(err))
	}
	d.info.Index = index
	if d.info.Major*10+d.info.Minor < 75 {
		return nil, fmt.Errorf("%w: GPU %d (%s) has compute capability %d.%d, want 7.5 or later: T4, RTX 20 or newer",
			engine.ErrNoGPU, index, d.info.Name, d.info.Major, d.info.Minor)
	}

	d.context, err = d.device.RetainPrimaryCtx()
	if err != nil {
		return nil, d.occupiedError(index, known(err))
	}

	connection.devices++
	if err := d.prepare(); err != nil {
		d.close()
		return nil, fmt.Errorf("open GPU %d (%s): %w", index, d.info.Name, known(err))
	}
	return d, nil
}

func missingError(index, n int) error {
	gpus := "GPUs"
	if n == 1 {
		gpus = "GPU"
	}
	if visible, set := os.LookupEnv("CUDA_VISIBLE_DEVICES"); set {
		return fmt.Errorf("GPU %d: this machine has %d %s in CUDA_VISIBLE_DEVICES=%s; the first is 0",
			index, n, gpus, visible)
	}
	return fmt.Errorf("GPU %d: this machine has %d %s; the first is 0", index, n, gpus)
}

// occupiedError explains why a context could not be created.
func (d *Device) occupiedError(index int, err error) error {
	mode, _ := d.device.Attribute(cu.ComputeMode)
	switch {
	case mode == C.CU_COMPUTEMODE_PROHIBITED:
		return fmt.Errorf("GPU %d (%s) is in prohibited compute mode (%w): run nvidia-smi -i %s -c DEFAULT",
			index, d.info.Name, err, d.info.UUID)
	case mode == C.CU_COMPUTEMODE_EXCLUSIVE_PROCESS || errors.Is(err, result(C.CUDA_ERROR_DEVICE_UNAVAILABLE)):
		return fmt.Errorf("GPU %d (%s) is in exclusive mode and another process has it (%w): stop that process, or "+
			"run nvidia-smi -i %s -c DEFAULT", index, d.info.Name, err, d.info.UUID)
	case errors.Is(err, result(C.CUDA_ERROR_OUT_OF_MEMORY)):
		return fmt.Errorf("GPU %d (%s): %w: other processes hold all of it; nvidia-smi lists them",
			index, d.info.Name, ErrOutOfMemory)
	default:
		return fmt.Errorf("create a context on GPU %d (%s): %w", index, d.info.Name, err)
	}
}

func describe(device cu.Device) (info Info, err error) {
	info.Name, err = device.Name()
	if err != nil {
		return info, err
	}

	uuid, err := device.UUID()
	if err != nil {
		return info, err
	}

	info.UUID = "GPU-" + uuid.String()
	info.Memory, err = device.TotalMem()
	if err != nil {
		return info, err
	}

	var domain, bus, slot int
	for attribute, value := range map[cu.DeviceAttribute]*int{
		cu.MultiprocessorCount:    &info.Multiprocessors,
		cu.ComputeCapabilityMajor: &info.Major,
		cu.ComputeCapabilityMinor: &info.Minor,
		cu.PciDomainID:            &domain,
		cu.PciBusID:               &bus,
		cu.PciDeviceID:            &slot,
	} {
		*value, err = device.Attribute(attribute)
		if err != nil {
			return info, err
		}
	}

	info.PCI = fmt.Sprintf("%04x:%02x:%02x.0", domain, bus, slot)
	info.Driver = cu.Version()
	return info, nil
}

// prepare makes the stream and the ring of pinned memory.
func (d *Device) prepare() error {
	return d.do(func() (err error) {
		d.stream, err = cu.MakeStream(cu.NonBlocking)
		if err != nil {
			return err
		}
		return check(C.gpu_open(d.gpu, handle(d.context), handle(d.stream)))
	})
}

// handle returns the C pointer that is the only field of cu's types.
func handle(x any) unsafe.Pointer { return reflect.ValueOf(x).Field(0).UnsafePointer() }

// do calls f with the device's context current, as package cu requires.
func (d *Device) do(f func() error) error {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	if err := cu.SetCurrentContext(d.context); err != nil {
		return known(err)
	}
	return known(f())
}

// Info describes the GPU.
func (d *Device) Info() Info { return d.info }

// Close waits for pending work, frees all allocations and releases the context.
func (d *Device) Close() error {
	connection.Lock()
	defer connection.Unlock()
	return d.close()
}

// close implements Close. The caller must hold the connection lock.
func (d *Device) close() error {
	d.mu.Lock()
	defer d.mu.Unlock()

	if d.closed {
		return nil
	}

	d.closed = true
	connection.devices--
	err := d.do(func() error {
		C.gpu_close(d.gpu)
		var failed []error
		for p := range d.memory {
			failed = append(failed, cu.MemFree(cu.DevicePtr(p)))
		}

		for _, m := range d.modules {
			failed = append(failed, m.Unload())
		}

		if d.stream != cu.NoStream {
			failed = append(failed, d.stream.Destroy())
		}
		return cmp.Or(failed...)
	})
	if err := cmp.Or(err, known(d.device.ReleasePrimaryCtx())); err != nil {
		return fmt.Errorf("close GPU %s: %w", d.info.PCI, err)
	}

	return nil
}
