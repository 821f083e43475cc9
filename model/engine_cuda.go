//go:build gpu && cgo

package model

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/cuda"
	"github.com/dptune/dpt/model/internal/selftest"
)

func gpuEngines() []builtin {
	return []builtin{{name: cudaEngine, dtypes: []string{f32, bf16}, gpu: true, open: openCUDA}}
}

// openCUDA opens a GPU and, if the model is known, verifies the kernels that it will use.
func openCUDA(o Options, dtype string) (engine.Engine, error) {
	opt := cuda.Options{
		GPU:           cuda.AnyGPU,
		BF16:          dtype == bf16,
		FallBackToF32: o.autoDType(),
		Logger:        o.logger(),
	}
	if o.Device.kind == deviceGPU {
		opt.GPU = o.Device.gpu
	}

	if o.architecture != nil {
		opt.SelfTest = func(e engine.Trainer) error { return selftest.Run(e, o.architecture, toleranceOf(e)) }
	}

	return cuda.New(opt)
}

// toleranceOf returns the self-test's tolerance for the dtype of e.
func toleranceOf(e engine.Engine) selftest.Tolerance {
	if _, dtype := splitNumerics(e.Numerics()); dtype == bf16 {
		return selftest.BFloat16
	}
	return selftest.Float32
}

// GPUs returns the number of visible GPUs.
func GPUs() int {
	n, err := cuda.Count()
	if err != nil {
		return 0
	}
	return n
}
