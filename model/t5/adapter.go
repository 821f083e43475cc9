package t5

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
)

// AdapterLossGrad writes each pair's loss to losses, and appends the gradient of the total to grad:
// first for the prompt, then for A and B of each LoRA module, then for the head's weight and bias.
// With a head, targets are class indices and the decoder does not run.
//
// It runs in a single pass, so that sums over rows do not depend on Options.MaxElems. It leaves
// w.LoRA set.
func (m *Model) AdapterLossGrad(
	w adapter.Weights, pairs []Pair, losses []float64, grad []float32,
) (_ []float32, err error) {
	defer endInterrupted(&err)
	if err := cmp.Or(m.cfg.checkAdapterLoss(w, pairs, losses), m.SetLoRA(w.LoRA)); err != nil {
		return nil, err
	}
	prompt := m.prompt(w.Prompt, 1)
	if w.LoRA != nil {
		m.ops.trainer = m.eng.(engine.Trainer) // SetLoRA has checked the type.
		m.lora.beginGradients(m.eng, m.call)
		defer func() {
			m.ops.trainer = nil
			m.lora.endGradients()
		}()
	}

	var headGrad, promptGrad []float64
	if w.Head != nil {
		headGrad, err = m.headPass(w, prompt, pairs, losses)
	} else {
		m.host.arrange(prompt.rows, pairs)
		err = m.lossPass(prompt, 0, len(pairs), losses, true)
	}
	if err == nil && prompt.rows > 0 {
		promptGrad = make([]float64, len(w.Prompt))
		err = m.eng.Download(promptGrad, m.promptGradients(prompt))
	}
	if err != nil {
		return nil, err
	}
	m.part("")
	grad, err = m.lora.appendGradients(m.ops.trainer, appendScaled(grad, promptGrad, 1))
	return appendScaled(grad, headGrad, 1), err
}

func (c Config) checkAdapterLoss(w adapter.Weights, pairs []Pair, losses []float64) error {
	if len(pairs) == 0 || len(losses) != len(pairs) {
		return fmt.Errorf("%d pairs and %d losses, want equally many and at least 1", len(pairs), len(losses))
	}
	if w.Head == nil {
		return c.check(w.Prompt, pairs, false)
	}
	for i, p := range pairs {
		if err := cmp.Or(c.checkIDs("source", p.Source), w.Head.CheckClasses(p.Target)); err != nil {
			return fmt.Errorf("pair %d: %w", i, err)
		}
	}
	return cmp.Or(c.checkPrompt(w.Prompt), w.Head.CheckDim(c.DModel))
}

// headPass classifies the pairs and returns the head's gradient. It backpropagates through the
// encoder only if there is a prompt or a LoRA.
func (m *Model) headPass(w adapter.Weights, prompt *promptInput, pairs []Pair, losses []float64) ([]float64, error) {
	m.begin()
	m.part("encoder forward")
	train, d := prompt.rows > 0 || w.LoRA != nil, m.cfg.DModel
	in := m.host.encoderInput(prompt, len(pairs), func(i int) []int32 { return pairs[i].Source })
	enc := m.encoderForward(&in, train)

	m.part("loss")
	grad := make([]float64, len(w.Head.Weight)+len(w.Head.Bias))
	denc := make([]float32, 0, enc.Rows()*d)
	for i, p := range pairs {
		features, err := m.pool(enc, m.host.q[i], len(p.Source))
		if err != nil {
			return nil, err
		}
		var dfeatures []float64
		losses[i], dfeatures = w.Head.Backward(features, p.Target, grad)
		denc = denc[:len(denc)+prompt.rows*d] // Prompt rows are not pooled, so they stay zero.
		for range p.Source {
			denc = appendScaled(denc, dfeatures, 1/float64(len(p.Source)))
		}
	}
	if train {
		m.part("encoder backward")
		dout := m.grads.Tensor(engine.Wide, enc.Rows(), d)
		m.eng.Upload(dout, denc)
		m.encoderBackward(&in, in.ids, dout)
	}
	return grad, nil
}

// pool returns the mean [d_model] of the last n rows of a span of enc, which excludes the prompt.
func (m *Model) pool(enc engine.Tensor, span engine.Span, n int) ([]float64, error) {
	d := m.cfg.DModel
	m.host.grad = sized(m.host.grad, n*d)
	if err := m.eng.Download(m.host.grad, m.batch.View(enc, span.Start+span.Len-n, n, 0, d)); err != nil {
		return nil, fmt.Errorf("encoder output: %w", err)
	}
	mean := make([]float64, d)
	for i := range n {
		for j, v := range m.host.grad[i*d : (i+1)*d] {
			mean[j] += v
		}
	}
	for j := range mean {
		mean[j] /= float64(n)
	}
	return mean, nil
}

func appendScaled(dst []float32, src []float64, scale float64) []float32 {
	for _, v := range src {
		dst = append(dst, float32(scale*v))
	}
	return dst
}

// CheckPairs validates a micro-batch for Gradients.
func (m *Model) CheckPairs(w adapter.Weights, pairs []Pair) error {
	if w.Head == nil || len(pairs) == 0 {
		return m.cfg.check(w.Prompt, pairs, false)
	}
	return m.cfg.checkAdapterLoss(w, pairs, make([]float64, len(pairs)))
}

// Gradients sets the losses and the gradient of each micro-batch; see AdapterLossGrad.
func (m *Model) Gradients(w adapter.Weights, microBatches [][]Pair, losses [][]float64, grads [][]float32) error {
	err := m.SetLoRA(w.LoRA)
	if w.LoRA != nil || w.Head != nil {
		for i := 0; i < len(microBatches) && err == nil; i++ {
			grads[i], err = m.AdapterLossGrad(w, microBatches[i], losses[i], nil)
		}
		return err
	}
	pairs, sizes, n := slices.Concat(microBatches...), make([]int, len(microBatches)), len(w.Prompt)
	for i := range sizes {
		sizes[i] = len(microBatches[i])
	}
	all, sums := make([]float64, len(pairs)), make([]float64, len(sizes)*n)
	err = m.LossGrads(w.Prompt, pairs, sizes, all, sums)
	for i := range sizes {
		all, grads[i] = all[copy(losses[i], all):], appendScaled(make([]float32, 0, n), sums[i*n:][:n], 1)
	}
	return err
}
