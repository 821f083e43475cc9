//go:build gpu && cgo

package model

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda"
)

func gpuEngines() []builtin {
	return []builtin{{name: "cuda", dtypes: []string{f32, bf16}, gpu: true,
		open: func(o Options, dtype string) (engine.Engine, error) {
			n := cuda.AnyGPU
			if o.Device.kind == deviceGPU {
				n = o.Device.gpu
			}
			return cuda.New(cuda.Options{GPU: n, BF16: dtype == bf16})
		}}}
}

// checkGPU returns an error if GPU n does not exist.
func checkGPU(n int) error { return cuda.Check(n) }

// GPUs returns the number of visible GPUs.
func GPUs() int {
	n, err := cuda.Count()
	if err != nil {
		return 0
	}
	return n
}
