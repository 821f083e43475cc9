//go:build emulated && cgo && unix && amd64

package model

import _ "github.com/dptune/dpt/internal/kernels/emulated"
