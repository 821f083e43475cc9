//go:build gpu && cgo

package driver

// #cgo CFLAGS: -std=c23
// #cgo LDFLAGS: -lcuda -ldl
// #include <stdlib.h>
// #include <cuda.h>
// #include "gpu.h"
import "C"

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"sync"
	"unsafe"

	"gorgonia.org/cu"

	"github.com/dptune/dpt/model/engine"
)

// oldestDriver is CUDA 12.0 (driver 525), the minimum for the kernels and cuBLASLt 12.
const oldestDriver = 12000

// driverLibraries lists the loader's search path, and then the locations on WSL2, on GKE and in
// containers on RPM-based hosts.
var driverLibraries = []string{
	"libcuda.so.1", "/usr/lib/wsl/lib/libcuda.so.1", "/usr/local/nvidia/lib64/libcuda.so.1", "/usr/lib64/libcuda.so.1",
}

// openLibrary loads the first available library with dlopen. If none loads, it returns the first
// error.
func openLibrary(names ...string) (library unsafe.Pointer, name string, _ error) {
	var first error
	for _, name := range names {
		cname := C.CString(name)
		var reason [512]C.char
		library := C.gpu_library(cname, &reason[0], C.size_t(len(reason)))
		C.free(unsafe.Pointer(cname))
		if library != nil {
			return library, name, nil
		}
		first = cmp.Or(first, errors.New(C.GoString(&reason[0])))
	}

	return nil, "", first
}

// connection is the loaded driver library.
var connection struct {
	sync.Mutex
	library unsafe.Pointer
	devices int // number of open devices
}

// connect loads and initializes the driver. The caller must hold the connection lock.
func connect() error {
	names := driverLibraries
	if name := os.Getenv("DPT_LIBCUDA"); name != "" {
		names = []string{name}
	}
	library, name, err := openLibrary(names...)
	if err != nil {
		return fmt.Errorf("found %w (%w), want version 525 or later: install it, "+
			"give this container the machine's GPUs, or use the CPU", engine.ErrNoDriver, err)
	}

	if library != connection.library {
		if connection.devices > 0 {
			return fmt.Errorf("driver %s: another one is in use: close its GPUs first", name)
		}
		C.gpu_connect(library)
		connection.library = library
	}

	if r := C.cuInit(0); r != C.CUDA_SUCCESS {
		return startError(result(r))
	}
	if v := cu.Version(); v < oldestDriver {
		return fmt.Errorf("found an NVIDIA driver for CUDA %d.%d, want 12.0 or later: install driver 525 or newer",
			v/1000, v%1000/10)
	}

	return nil
}

// startError converts a cuInit result to an actionable error.
func startError(r result) error {
	switch r {
	case C.CUDA_ERROR_NO_DEVICE:
		if visible, set := os.LookupEnv("CUDA_VISIBLE_DEVICES"); set {
			return fmt.Errorf("the NVIDIA driver finds no GPU (%w): CUDA_VISIBLE_DEVICES is %q, "+
				"want the number of one that nvidia-smi -L lists", r, visible)
		}
		return fmt.Errorf("the NVIDIA driver finds no GPU (%w): see whether nvidia-smi -L lists one", r)
	case C.CUDA_ERROR_SYSTEM_DRIVER_MISMATCH:
		return fmt.Errorf("the NVIDIA driver's library and kernel module have different versions (%w): "+
			"restart the machine after an update of the driver", r)
	case C.CUDA_ERROR_COMPAT_NOT_SUPPORTED_ON_DEVICE:
		return fmt.Errorf("this GPU does not support a libcuda.so.1 that is newer than the kernel module (%w): "+
			"remove cuda-compat from the container or from LD_LIBRARY_PATH, or update the host's driver and restart", r)
	case C.CUDA_ERROR_SYSTEM_NOT_READY:
		return fmt.Errorf("the NVIDIA driver is not ready (%w): start nvidia-fabricmanager, "+
			"which machines with NVSwitch need", r)
	case C.CUDA_ERROR_MPS_CONNECTION_FAILED, C.CUDA_ERROR_MPS_RPC_FAILURE, C.CUDA_ERROR_MPS_SERVER_NOT_READY:
		return fmt.Errorf("the server of NVIDIA's Multi-Process Service is unavailable (%w): check "+
			"nvidia-cuda-mps-control and CUDA_MPS_PIPE_DIRECTORY", r)
	case C.CUDA_ERROR_MPS_MAX_CLIENTS_REACHED, C.CUDA_ERROR_MPS_MAX_CONNECTIONS_REACHED:
		return fmt.Errorf("the server of NVIDIA's Multi-Process Service accepts no more clients (%w): "+
			"run fewer processes on this GPU", r)
	case C.CUDA_ERROR_STUB_LIBRARY:
		return fmt.Errorf("libcuda.so.1 is a toolkit's stub (%w); remove the toolkit's stubs directory from "+
			"LD_LIBRARY_PATH", r)
	default:
		return fmt.Errorf("the NVIDIA driver does not start (%w): see whether nvidia-smi works, "+
			"and load the kernel module nvidia_uvm or restart the machine", r)
	}
}
