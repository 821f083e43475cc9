//go:build cgo

// Package c23 tells the user of an old C compiler which one to install. The kernels cannot, because
// such a compiler rejects their flags before it reads them.
package c23

// #if defined(__clang__) ? __clang_major__ < 17 : __GNUC__ < 14
// #error "the CPU engine needs GCC 16 or Clang 22; set CC, or set CGO_ENABLED=0 for the portable engine"
// #endif
import "C"
