//go:build cgo && unix

package kernels

import "unsafe"

func wideTables() []unsafe.Pointer { return nil }
func amxTable() unsafe.Pointer     { return nil }
func requestAMX() bool             { return false }
