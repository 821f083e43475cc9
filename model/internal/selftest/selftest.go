// Package selftest verifies an engine against the portable CPU engine by training and decoding a
// small T5 on both. It compares the result of every op, so a failure names the first incorrect one.
package selftest

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"

	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/t5"
)

// Tolerance bounds the difference between a result and the reference, relative to the reference's
// L2 norm.
type Tolerance struct {
	Distance float64 // norm of the difference, which also bounds the angle
	Norm     float64 // difference of the norms
}

// These tolerances allow for the rounding errors that accumulate through the test model.
var (
	Float32  = Tolerance{Distance: 1e-4, Norm: 1e-4}
	BFloat16 = Tolerance{Distance: 0.05, Norm: 0.03}
)

// Shrink returns a small architecture that selects the same kernels as cfg. It keeps the head size
// and the activation, and enough columns for reductions across warps and thread blocks.
func Shrink(cfg t5.Config) t5.Config {
	cfg.NumLayers, cfg.NumDecoderLayers, cfg.NumHeads = 1, 1, 2
	cfg.DModel, cfg.DFF, cfg.VocabSize = min(cfg.DModel, 768), 2*cfg.DKV, min(cfg.VocabSize, 4104)
	cfg.PadTokenID, cfg.DecoderStartToken, cfg.GenerationStartToken, cfg.EOSTokenIDs = 0, 0, nil, []int32{1}
	return cfg
}

// Run verifies e on a model whose cfg comes from Shrink. The model's memory remains allocated until
// e is closed.
func Run(e engine.Trainer, cfg t5.Config, w t5.Weights, tol Tolerance) error {
	cpu := &tracer{Trainer: portable.New[float32](1)}
	defer cpu.Close()
	if err := compute(cpu, cfg, w); err != nil {
		return fmt.Errorf("compute the reference: %w", err)
	}
	traced := &tracer{Trainer: e, reference: cpu.results}
	err := compute(traced, cfg, w)
	for i, got := range traced.results {
		var distance, norm, wantNorm float64
		for j, want := range cpu.results[i].values {
			v := got.values[j]
			distance, norm, wantNorm = distance+(v-want)*(v-want), norm+v*v, wantNorm+want*want
		}
		distance, norm, wantNorm = math.Sqrt(distance), math.Sqrt(norm), math.Sqrt(wantNorm)
		if !(distance <= tol.Distance*wantNorm && math.Abs(norm-wantNorm) <= tol.Norm*wantNorm) {
			return fmt.Errorf("%s differs from the CPU: got relative errors of %.2g overall and %.2g in the norm, "+
				"want at most %g and %g; use another device or dtype, and report this error",
				got.op, distance/wantNorm, math.Abs(norm/wantNorm-1), tol.Distance, tol.Norm)
		}
	}
	return err
}

// compute runs prompt tuning, generation and fine-tuning, whose ops include those of LoRA.
func compute(e *tracer, cfg t5.Config, w t5.Weights) error {
	r := rand.New(rand.NewPCG(1, 1))
	tokens := func(n int) []int32 {
		ids := make([]int32, n)
		for i := range ids {
			ids[i] = r.Int32N(int32(cfg.VocabSize))
		}
		return ids
	}
	// The first source spans several attention tiles, and the second target is too long for the
	// decoding kernels.
	pairs := []t5.Pair{{Source: tokens(133), Target: tokens(2)}, {Source: tokens(9), Target: tokens(18)}}
	prompt := make([]float32, 4*cfg.DModel)
	for i := range prompt {
		prompt[i] = float32(r.NormFloat64())
	}

	m, err := t5.New(e, cfg, w, t5.Options{})
	if err != nil {
		return err
	}
	losses, grad := make([]float64, len(pairs)), make([]float64, len(prompt))
	if err := m.LossGrad(prompt, pairs, losses, grad); err != nil || e.err != nil {
		return cmp.Or(e.err, err)
	}
	e.results = append(e.results, result{"the loss", losses}, result{"the prompt gradient", grad})
	if _, err := m.Generate(prompt, [][]int32{pairs[1].Source}, 2); err != nil {
		return cmp.Or(e.err, err)
	}

	weights, err := t5.ReadAll(cfg, w)
	if err != nil {
		return err
	}
	trainer, err := t5.NewTrainer(e, cfg, t5.Tied(w), weights)
	if err == nil {
		err = trainer.LossGrad(pairs[1:], make([]float64, 1), make([]float32, len(weights)))
	}
	return cmp.Or(e.err, err)
}
