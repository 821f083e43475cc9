package t5

import (
	"fmt"

	"github.com/dptune/dpt/model/engine"
)

// LossGrad writes each pair's summed token cross-entropy to losses, and adds the gradient of the
// total with respect to prompt to grad. Both prompt and grad are row-major c×d_model.
func (m *Model) LossGrad(prompt []float32, pairs []Pair, losses, grad []float64) error {
	m.host.one[0] = len(pairs)
	return m.LossGrads(prompt, pairs, m.host.one[:], losses, grad)
}

// LossGrads is bitwise identical to calling LossGrad on each micro-batch, but shares passes between
// them. Micro-batch i consists of the next sizes[i] pairs. Its gradient is added to rows [i·c,
// (i+1)·c) of grad, which is row-major [len(sizes)·c, d_model].
func (m *Model) LossGrads(prompt []float32, pairs []Pair, sizes []int, losses, grad []float64) error {
	if len(grad) != len(sizes)*len(prompt) {
		return fmt.Errorf("gradient buffer has %d elements, want %d for each of %d micro-batches",
			len(grad), len(prompt), len(sizes))
	}
	total := 0
	for i, size := range sizes {
		if size < 0 {
			return fmt.Errorf("micro-batch %d of %d pairs, want 0 or more", i, size)
		}
		total += size
	}
	if total != len(pairs) {
		return fmt.Errorf("micro-batch sizes sum to %d, want %d", total, len(pairs))
	}
	if err := m.cfg.checkLoss(prompt, pairs, losses); err != nil {
		return err
	}
	for len(sizes) > 0 {
		microBatches, end := min(len(sizes), m.plan.microBatchesAtOnce(len(prompt)/m.cfg.DModel)), 0
		m.host.microBatch = m.host.microBatch[:0]
		for i, size := range sizes[:microBatches] {
			for range size {
				m.host.microBatch = append(m.host.microBatch, i)
			}
			end += size
		}
		n := microBatches * len(prompt)
		if err := m.loss(prompt, pairs[:end], losses[:end], grad[:n], microBatches); err != nil {
			return err
		}
		sizes, pairs, losses, grad = sizes[microBatches:], pairs[end:], losses[end:], grad[n:]
	}
	return nil
}

// Score is LossGrad without the gradient.
func (m *Model) Score(prompt []float32, pairs []Pair, losses []float64) error {
	if err := m.cfg.checkLoss(prompt, pairs, losses); err != nil {
		return err
	}
	return m.loss(prompt, pairs, losses, nil, 0)
}

// loss computes the losses of pairs. If microBatches is positive, it also accumulates prompt
// gradients, grouped by m.host.microBatch.
func (m *Model) loss(prompt []float32, pairs []Pair, losses, grad []float64, microBatches int) (err error) {
	defer endInterrupted(&err)
	if len(pairs) == 0 {
		return nil
	}
	train := microBatches > 0 && len(prompt) > 0
	in := m.prompt(prompt, microBatches)
	m.host.arrange(in.rows, pairs)
	for lo, hi := 0, 0; lo < len(pairs); lo = hi {
		hi = m.plan.passEnd(lo, len(pairs), func(i int) int {
			return m.plan.pairElems(in.rows, m.host.pairs[i], train)
		})
		if err := m.lossPass(in, lo, hi, losses, train); err != nil {
			return err
		}
	}
	if !train {
		return nil
	}
	m.part("encoder backward")
	m.host.grad = sized(m.host.grad, len(grad))
	if err := m.eng.Download(m.host.grad, m.promptGradients(in)); err != nil {
		return fmt.Errorf("gradient: %w", err)
	}
	for i, g := range m.host.grad {
		grad[i] += g
	}
	m.part("")
	return nil
}

// lossPass runs the forward pass, and the backward pass if train is set, for the arranged pairs
// [lo, hi).
func (m *Model) lossPass(prompt *promptInput, lo, hi int, losses []float64, train bool) error {
	m.begin()
	pairs := m.host.pairs[lo:hi]
	source, target, enc, logits := m.forward(prompt, pairs, train)
	m.part("loss")
	loss, logNorm := m.crossEntropy(logits, target.targets)
	if train {
		m.eng.CrossEntropyBackward(logits, logits, logNorm, target.targets)
		m.part("decoder backward")
		denc := m.decoderBackward(&target, enc, logits)
		m.part("encoder backward")
		m.encoderBackward(&source, m.host.gradientRows(&source, lo, hi), denc)
	}
	return m.downloadLosses(loss, pairs, m.host.order[lo:hi], losses)
}

func (m *Model) crossEntropy(logits engine.Tensor, targets engine.Index) (loss, logNorm engine.Tensor) {
	n := logits.Rows()
	loss, logNorm = m.batch.Tensor(engine.Wide, n, 1), m.batch.Tensor(engine.Wide, n, 1)
	m.eng.CrossEntropyForward(loss, logNorm, logits, targets)
	return loss, logNorm
}

// forward runs encoder and decoder on arranged pairs; enc is the encoder's output, logits [Σ
// target lengths, vocab].
func (m *Model) forward(
	prompt *promptInput,
	pairs []Pair,
	train bool,
) (source encoderInput, target decoderInput, enc, logits engine.Tensor) {
	m.part("encoder forward")
	source = m.host.encoderInput(prompt, len(pairs), func(i int) []int32 { return pairs[i].Source })
	enc = m.encoderForward(&source, train)
	m.part("decoder forward")
	target = m.host.decoderInput(pairs, m.host.countAbsorbed(pairs), enc)
	logits = m.decoderForward(&target, train)
	return source, target, enc, logits
}

// downloadLosses stores the summed token losses of pairs[i] in losses[order[i]].
func (m *Model) downloadLosses(loss engine.Tensor, pairs []Pair, order []int, losses []float64) error {
	m.host.losses = sized(m.host.losses, loss.Rows())
	if err := m.eng.Download(m.host.losses, loss); err != nil {
		return fmt.Errorf("losses: %w", err)
	}
	rest := m.host.losses
	for i, p := range pairs {
		var sum float64
		for _, l := range rest[:len(p.Target)] {
			sum += l
		}
		losses[order[i]] = sum
		rest = rest[len(p.Target):]
	}
	return nil
}

// Logits returns each pair's logits, [target length × vocab] row-major, given its target as the
// decoder's input.
func (m *Model) Logits(prompt []float32, pairs []Pair) (_ [][]float32, err error) {
	defer endInterrupted(&err)
	if err := m.Check(prompt, pairs); err != nil || len(pairs) == 0 {
		return nil, err
	}
	in := m.prompt(prompt, 0)
	m.host.arrange(in.rows, pairs)
	out := make([][]float32, len(pairs))
	for lo, hi := 0, 0; lo < len(pairs); lo = hi {
		hi = m.plan.passEnd(lo, len(pairs), func(i int) int {
			return m.plan.pairElems(in.rows, m.host.pairs[i], false)
		})
		m.begin()
		run := m.host.pairs[lo:hi]
		_, _, _, logits := m.forward(in, run, false)
		lens := make([]int, len(run))
		for i, p := range run {
			lens[i] = len(p.Target)
		}
		parts, err := downloadSplit(m.eng, logits, lens)
		if err != nil {
			return nil, err
		}
		for i, l := range parts {
			out[m.host.order[lo+i]] = l
		}
	}
	m.part("")
	return out, nil
}

// Encode returns the encoder's output for each source, [(c + source length) × d_model] row-major,
// prompt rows first, in one pass.
func (m *Model) Encode(prompt []float32, sources [][]int32) (_ [][]float32, err error) {
	defer endInterrupted(&err)
	if err := m.cfg.checkSources(prompt, sources); err != nil || len(sources) == 0 {
		return nil, err
	}
	m.begin()
	in := m.host.encoderInput(m.prompt(prompt, 0), len(sources), func(i int) []int32 { return sources[i] })
	enc := m.encoderForward(&in, false)
	lens := make([]int, len(sources))
	for i, s := range sources {
		lens[i] = len(prompt)/m.cfg.DModel + len(s)
	}
	return downloadSplit(m.eng, enc, lens)
}

// downloadSplit downloads t and splits it into chunks with the given row counts.
func downloadSplit(eng engine.Engine, t engine.Tensor, rows []int) ([][]float32, error) {
	all := make([]float64, t.Rows()*t.Cols())
	if err := eng.Download(all, t); err != nil {
		return nil, err
	}
	out := make([][]float32, len(rows))
	for i, n := range rows {
		out[i] = make([]float32, n*t.Cols())
		for j := range out[i] {
			out[i][j] = float32(all[j])
		}
		all = all[len(out[i]):]
	}
	return out, nil
}

// sized resizes s to n elements without preserving its contents.
func sized(s []float64, n int) []float64 {
	if cap(s) < n {
		s = make([]float64, n)
	}
	return s[:n]
}
