//go:build generic16 && cgo && unix && amd64

package cpu

import _ "github.com/dptune/dpt/internal/kernels/generic16"
