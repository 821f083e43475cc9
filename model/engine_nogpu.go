//go:build !(gpu && cgo)

package model

func gpuEngines() []builtin { return nil }

// GPUs returns the number of visible GPUs, which is always 0 without the CUDA engine.
func GPUs() int { return 0 }
