package model

import (
	"errors"
	"fmt"
)

// Device selects the hardware to compute on. The zero value is Auto.
type Device struct {
	kind deviceKind
	gpu  int
}

type deviceKind int

const (
	deviceAuto deviceKind = iota
	deviceCPU
	deviceGPU
)

var (
	// Auto selects the fastest compiled-in engine whose hardware is available.
	Auto = Device{kind: deviceAuto}
	// CPU selects the fastest compiled-in CPU engine.
	CPU = Device{kind: deviceCPU}
)

// GPU selects the NVIDIA GPU with the zero-based index n.
func GPU(n int) Device { return Device{kind: deviceGPU, gpu: n} }

// String returns "auto", "cpu" or "gpu N".
func (d Device) String() string {
	switch d.kind {
	case deviceAuto:
		return "auto"
	case deviceCPU:
		return "cpu"
	default:
		return fmt.Sprintf("gpu %d", d.gpu)
	}
}

// ErrNoCUDA is returned when a GPU is requested from a build without the CUDA engine.
var ErrNoCUDA = errors.New("this build has no CUDA engine (build it with make gpu)")

// has reports whether engine b can run on d.
func (d Device) has(b builtin) bool { return d.kind == deviceAuto || b.gpu == (d.kind == deviceGPU) }
