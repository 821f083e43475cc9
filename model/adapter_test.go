package model

import (
	"errors"
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/gauss"
	"github.com/dptune/dpt/model/adapter"
)

// A worker reports its numerics class again when it reconnects, and may run any job after a LoRA
// job.
func TestLoRAMatchesPortableEngineAndLeavesNoState(t *testing.T) { checkLoRA(t, Options{}, 3) }

func checkLoRA(t *testing.T, opt Options, rank int) {
	pairs := []Pair{{Source: []int32{5, 9, 7, 1}, Target: []int32{8, 1}}, {Source: []int32{6, 1}, Target: []int32{1}}}
	gradient := func(opt Options) []float32 {
		b, err := Open(goldenDir, opt)
		require.NoError(t, err)
		defer b.Close()

		conf, err := b.Base().LoRA(rank, 6, []string{adapter.AllLinear}, true)
		require.NoError(t, err)
		params := make([]float32, conf.Size())
		numerics := b.Numerics()
		gauss.New(1, "lora").Fill(params, 0.02)
		_, before, errBefore := b.Evaluate(soft(nil), pairs, 0)
		_, grad, err := b.LossGrad(adapter.Weights{LoRA: conf.View(params)}, pairs)
		head := &adapter.Head{Weight: params[:2*b.Dim()], Bias: params[:2]}
		w := adapter.Weights{Prompt: params[:b.Dim()], LoRA: conf.View(params), Head: head}
		trained, withHead, errHead := b.LossGrad(w, pairs[1:])
		_, classified, errClassify := b.Classify(w, pairs[1:])
		_, after, errAfter := b.Evaluate(soft(nil), pairs, 0)
		require.NoError(t, errors.Join(errBefore, err, errHead, errClassify, errAfter))
		assert.Lessf(t, math.Abs(classified.Loss-trained.Loss), 1e-5,
			"got a head loss of %v in inference, want %v as in training", classified.Loss, trained.Loss)

		if b.device != nil {
			assert.Equal(t, numerics, b.device.Numerics(), "LoRA changed the GPU's numerics")
		}
		assert.Equal(t, after.Losses, before.Losses)
		assert.Equal(t, numerics, b.Numerics())

		return append(grad, withHead...)
	}

	opt.Threads = 1
	got := gradient(opt)
	want := gradient(Options{Device: CPU, Engine: "portable"})
	opt.Threads = 3
	opt.MaxMemory = 1
	assert.Equal(t, gradient(opt), got, "the gradient depends on the threads or the memory limit")

	var off, norm float64
	for i, v := range want {
		off = math.Hypot(off, float64(got[i]-v))
		norm = math.Hypot(norm, float64(v))
	}
	limit := 1e-4
	if opt.DType == "bf16" {
		limit = 0.1
	}
	assert.Lessf(t, off, limit*norm, "got a relative error of %g, want less than %g", off/norm, limit)
}
