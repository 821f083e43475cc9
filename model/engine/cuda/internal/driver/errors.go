//go:build gpu && cgo

package driver

// #include <cuda.h>
// #include "gpu.h"
import "C"

import (
	"fmt"
	"reflect"

	"github.com/dptune/dpt/model/engine"
)

// ErrOutOfMemory indicates that the GPU has too little free memory.
var ErrOutOfMemory = engine.ErrOutOfMemory

// result is a CUresult other than CUDA_SUCCESS.
type result int

func (r result) Error() string {
	if text := C.gpu_reason(C.int(r)); text != nil {
		return fmt.Sprintf("CUDA error %d (%s)", int(r), C.GoString(text))
	}
	return fmt.Sprintf("CUDA error %d", int(r))
}

// Is maps CUDA_ERROR_OUT_OF_MEMORY to ErrOutOfMemory. Launches can also return it, because kernels
// are loaded lazily.
func (r result) Is(target error) bool {
	return r == C.CUDA_ERROR_OUT_OF_MEMORY && target == ErrOutOfMemory
}

// check converts a CUresult to an error.
func check(r C.int) error {
	if r == C.CUDA_SUCCESS {
		return nil
	}
	return result(r)
}

// known converts the unexported error type of package cu to a result.
func known(err error) error {
	if v := reflect.ValueOf(err); v.Kind() == reflect.Int {
		return result(v.Int())
	}
	return err
}
