//go:build cgo && unix

package kernels

import "unsafe"

func wideTables() []unsafe.Pointer { return nil }
