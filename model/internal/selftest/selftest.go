// Package selftest verifies an engine against a CPU engine by training and decoding on both. It
// compares the result of every op, so a failure names the incorrect one.
//
// [Run] uses a miniature of the model, and is fast enough to precede every use of a GPU. [Compare] uses
// the model itself, and so also finds faults that need its sizes or its weights.
package selftest

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/engine/portable"
	"github.com/dptune/dpt/model/nn"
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

// promptLength is the number of rows of the test's prompt and prefix. With only a few, the rounding
// errors of their gradients do not average out, and a correct engine can exceed the tolerance.
const promptLength = 24

// checkedVocabulary is wide enough that a GPU divides a row of logits among several warps.
const checkedVocabulary = 600

// Run verifies e on the miniature of an architecture. The model's memory remains allocated until
// e is closed.
func Run(e engine.Trainer, full nn.Architecture, tol Tolerance) error {
	arch, w := full.Miniature()
	cpu := newRecorder(portable.New[float32](1), nil)
	defer cpu.Close()

	if err := compute(cpu, arch, w); err != nil {
		return fmt.Errorf("compute the reference: %w", err)
	}

	traced := newRecorder(e, cpu.results)
	err := compute(traced, arch, w)
	for i, got := range traced.results {
		var distance, norm, wantNorm float64
		for j, want := range cpu.results[i].values {
			v := got.values[j]
			distance += (v - want) * (v - want)
			norm += v * v
			wantNorm += want * want
		}

		distance = math.Sqrt(distance)
		norm = math.Sqrt(norm)
		wantNorm = math.Sqrt(wantNorm)
		// The condition is negated so that a NaN fails the test.
		if !(distance <= tol.Distance*wantNorm && math.Abs(norm-wantNorm) <= tol.Norm*wantNorm) {
			return fmt.Errorf("%s differs from the CPU: got relative errors of %.2g overall and %.2g in the norm, "+
				"want at most %g and %g; use another device or dtype, and report this error",
				got.op, distance/wantNorm, math.Abs(norm/wantNorm-1), tol.Distance, tol.Norm)
		}
	}

	if err == nil && arch.Info().Generates {
		err = CheckChoose(e, checkedVocabulary)
	}
	if s, ok := e.(Summer); ok && err == nil {
		return CheckSum(s, arch.Info().Dim)
	}
	return err
}

// result holds the values of an output.
type result struct {
	op     string
	values []float64
}

// recorder is an engine wrapper that keeps the outputs of all ops.
type recorder struct {
	tracer
	results   []result
	reference []result // nil while the reference itself is recorded
}

func newRecorder(e engine.Trainer, reference []result) *recorder {
	r := &recorder{reference: reference}
	r.tracer = tracer{Trainer: e, observe: r.keep, beforeReLU: r.useReference}
	return r
}

func (r *recorder) keep(out output) error {
	values := make([]float64, out.Rows()*out.Cols())
	if err := r.Download(values, out.Tensor); err != nil {
		return err
	}

	// The logarithms of attention's softmax denominators can be too close to zero for a relative
	// comparison.
	if out.name == "lse" && strings.Contains(out.op, "Attention") {
		for i, v := range values {
			values[i] = math.Exp(v)
		}
	}
	r.results = append(r.results, result{out.op, values})
	return nil
}

// useReference makes a ReLU continue from the reference's input. Otherwise, rounding could flip the
// sign of an input near zero and change the gradient by far more than the tolerance.
func (r *recorder) useReference(in output) error {
	if err := r.keep(in); err != nil || r.reference == nil {
		return err
	}
	var values []float32
	for _, v := range r.reference[len(r.results)-1].values {
		values = append(values, float32(v))
	}
	r.Trainer.Upload(in.Tensor, values)
	return nil
}

// withPrefix replaces the prompt and LoRA of w with per-layer prompts, if the model can have any.
func withPrefix(w adapter.Weights, base adapter.Base) adapter.Weights {
	if len(base.Attention) == 0 {
		return w
	}
	prefix := &adapter.Prefix{Length: promptLength}
	embeddings := w.Prompt[:promptLength*base.Dim]
	for i, a := range base.Attention {
		if i == 0 || base.DecoderOnly {
			prefix.Layers = append(prefix.Layers, adapter.LayerPrompt{Name: a.Name, Embeddings: embeddings})
		}
	}
	return adapter.Weights{Prefix: prefix, Head: w.Head}
}

// withLoRA adds a random LoRA of the target modules to w.
func withLoRA(w adapter.Weights, base adapter.Base, target string) (adapter.Weights, error) {
	const rank, alpha = 8, 8
	lora, err := base.LoRA(rank, alpha, []string{target}, base.Generates)
	if err != nil {
		return w, err
	}
	w.LoRA = lora.View(nn.RandomTensor(1, "lora", []int{lora.Size()}, 0, 0.02))
	return w, nil
}

// withHead adds a random head and LoRA to w.
func withHead(w adapter.Weights, base adapter.Base) (adapter.Weights, error) {
	w.Head = &adapter.Head{Weight: nn.RandomTensor(1, "head", []int{2, base.Features}, 0, 0.02), Bias: []float32{0, 0}}
	return withLoRA(w, base, adapter.AllLinear)
}

// trainTwice computes two micro-batches, which is the least for which an engine computes them together.
func trainTwice(m *nn.Model, w adapter.Weights, pair nn.Pair) error {
	return m.LossGrads(w, [][]nn.Pair{{pair}, {pair}}, [][]float64{{0}, {0}}, make([][]float32, 2))
}

// compute runs prompt tuning, generation, a prefix, LoRA and fine-tuning. An encoder trains a head, and
// classifies instead of generating.
func compute(e *recorder, arch nn.Architecture, w nn.Weights) (err error) {
	defer recoverFailure(&err)

	cfg := arch.Info()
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
	pairs := []nn.Pair{{Source: tokens(133), Target: tokens(2)}, {Source: tokens(9), Target: tokens(18)}}
	prompt := make([]float32, promptLength*cfg.Dim)
	for i := range prompt {
		prompt[i] = float32(r.NormFloat64())
	}

	m, err := nn.New(e, arch, w, nn.Options{})
	if err != nil {
		return err
	}

	tuned := adapter.Weights{Prompt: prompt}
	if !cfg.Generates {
		tuned, err = withHead(tuned, cfg.Base)
		if err != nil {
			return err
		}
		// The target of a classifier is a class index.
		pairs[0].Target, pairs[1].Target = []int32{0}, []int32{1}
	}

	losses := make([]float64, len(pairs))
	grads := make([][]float32, 1)
	if err := m.LossGrads(tuned, [][]nn.Pair{pairs}, [][]float64{losses}, grads); err != nil {
		return err
	}

	grad := make([]float64, len(grads[0]))
	for i, g := range grads[0] {
		grad[i] = float64(g)
	}

	e.results = append(e.results, result{"the loss", losses}, result{"the adapter gradient", grad})
	query := nn.Query{Adapter: tuned, Source: pairs[1].Source, MaxNew: 2}
	if _, err := m.Infer([]nn.Query{query}); err != nil {
		return err
	}

	tuned = withPrefix(tuned, cfg.Base)
	if tuned.Prefix != nil {
		if err := trainTwice(m, tuned, pairs[1]); err != nil {
			return err
		}
	}

	// The terms of the queries' and keys' gradients cancel, which amplifies the rounding errors of a few tokens.
	target := adapter.AllLinear
	if cfg.Generates {
		target = cfg.Attention[0].Value
	}
	tuned, err = withLoRA(adapter.Weights{Head: tuned.Head}, cfg.Base, target)
	if err != nil {
		return err
	}
	if err := trainTwice(m, tuned, pairs[1]); err != nil {
		return err
	}

	f, ok := arch.(nn.FineTunable)
	if !ok {
		return nil
	}

	weights, err := f.ReadAll(w)
	if err != nil {
		return err
	}

	trainer, err := f.NewTrainer(e, f.Layout(w), weights)
	if err == nil {
		err = trainer.LossGrad(pairs[1:], make([]float64, 1), make([]float32, len(weights)))
	}
	return err
}
