//go:build emulated && cgo && unix && amd64

package cpu

import _ "github.com/dptune/dpt/internal/kernels/emulated"
