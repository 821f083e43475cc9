//go:build cgo && unix

package kernels

// #include "kernels.h"
// extern const dpt_kernels dpt_kernels_avx512bf16, dpt_kernels_avx512, dpt_kernels_avx2;
import "C"

import (
	"unsafe"

	"golang.org/x/sys/cpu"
)

// wideTables returns the supported kernels beyond the baseline, fastest first.
func wideTables() (list []unsafe.Pointer) {
	x := &cpu.X86
	if !x.HasAVX2 || !x.HasFMA {
		return nil
	}
	if x.HasAVX512F && x.HasAVX512BW && x.HasAVX512DQ && x.HasAVX512VL {
		if x.HasAVX512BF16 && C.dpt_kernels_avx512bf16.name != nil { // An old compiler leaves it empty.
			list = append(list, unsafe.Pointer(&C.dpt_kernels_avx512bf16))
		}
		list = append(list, unsafe.Pointer(&C.dpt_kernels_avx512))
	}
	return append(list, unsafe.Pointer(&C.dpt_kernels_avx2))
}
