//go:build generic16 && cgo && unix

package kernels

// #cgo CFLAGS: -Wno-psabi
// #include "kernels.h"
// extern const dpt_kernels dpt_kernels_generic16;
import "C"

import "unsafe"

func init() { tables = append(tables, unsafe.Pointer(&C.dpt_kernels_generic16)) }
