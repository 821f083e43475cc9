package model

import (
	"errors"
	"math"
	"slices"
	"testing"

	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/t5"
	"github.com/dptune/dpt/model/tiny"
)

// A worker reports its numerics class again when it reconnects, and may run any job after a LoRA job.
func TestLoRAMatchesPortableEngineAndLeavesNoState(t *testing.T) {
	pairs := []Pair{{Source: []int32{5, 9, 7, 1}, Target: []int32{8, 1}}, {Source: []int32{6, 1}, Target: []int32{1}}}
	gradient := func(opt Options) []float32 {
		b, err := Load(tiny.Open, opt)
		if err != nil {
			t.Fatal(err)
		}
		defer b.Close()
		conf, err := b.t5.Config().LoRA(3, 6, []string{t5.AllLinear}, true)
		if err != nil {
			t.Fatal(err)
		}
		params, numerics := make([]float32, conf.Size()), b.Numerics()
		gauss.New(1, "lora").Fill(params, 0.02)
		before, errBefore := b.Score(nil, pairs)
		_, grad, err := b.AdapterLossGrad(adapter.Weights{LoRA: conf.View(params)}, pairs, nil)
		after, errAfter := b.Score(nil, pairs)
		if err := errors.Join(errBefore, err, errAfter); err != nil {
			t.Fatal(err)
		}
		if !slices.Equal(before.Losses, after.Losses) || b.Numerics() != numerics {
			t.Errorf("got %v in class %s after LoRA, want %v in %s", after.Losses, b.Numerics(), before.Losses, numerics)
		}
		return grad
	}
	got, want := gradient(Options{Threads: 1}), gradient(Options{Engine: "portable"})
	if !slices.Equal(got, gradient(Options{Threads: 3, MaxMemory: 1})) {
		t.Error("the gradient depends on the threads or the memory limit")
	}
	var off, norm float64
	for i, v := range want {
		off, norm = math.Hypot(off, float64(got[i]-v)), math.Hypot(norm, float64(v))
	}
	if !(off < 1e-4*norm) {
		t.Errorf("got a relative error of %g, want less than 1e-4", off/norm)
	}
}
