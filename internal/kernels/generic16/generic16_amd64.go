//go:build generic16 && cgo && unix

// Package generic16 registers kernels that run the 16-lane code without AVX-512, for tests.
package generic16

// #cgo CFLAGS: -std=c23 -O1 -g0 -Wall -Wno-psabi -I${SRCDIR}/..
// #include "kernels.h"
// extern const dpt_kernels dpt_kernels_generic16;
import "C"

import (
	"unsafe"

	"github.com/dptune/dpt/internal/kernels"
)

func init() { kernels.Register(unsafe.Pointer(&C.dpt_kernels_generic16)) }
