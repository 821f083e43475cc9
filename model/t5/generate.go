package t5

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// Generate greedily decodes at most maxNew tokens per source, omitting the end-of-sequence token.
// Each output is independent of the other sources.
func (m *Model) Generate(prompt []float32, sources [][]int32, maxNew int) (_ [][]int32, err error) {
	defer endInterrupted(&err)
	if maxNew < 0 {
		return nil, fmt.Errorf("%d new tokens, want 0 or more", maxNew)
	}
	if err := m.cfg.checkSources(prompt, sources); err != nil {
		return nil, err
	}
	out := make([][]int32, len(sources))
	if len(sources) == 0 || maxNew == 0 {
		return out, nil
	}
	in := m.prompt(prompt, 0)
	size := func(i int) int { return m.plan.sourceElems(in.rows, len(sources[i]), maxNew) }
	for lo, hi := 0, 0; lo < len(sources); lo = hi {
		hi = m.plan.passEnd(lo, len(sources), size)
		m.begin()
		enc, spans := m.encode(in, hi-lo, func(i int) []int32 { return sources[lo+i] })
		err := m.decode(enc, spans, slices.Repeat([]int{maxNew}, len(spans)), func(i int) int { return lo + i }, out)
		if err != nil {
			return nil, err
		}
	}
	m.part("")
	return out, nil
}

// Evaluate is bitwise identical to Score followed by Generate, but runs the encoder once. An empty
// target has zero loss.
func (m *Model) Evaluate(prompt []float32, pairs []Pair, maxNew int, losses []float64) (_ [][]int32, err error) {
	defer endInterrupted(&err)
	if maxNew < 0 {
		return nil, fmt.Errorf("%d new tokens, want 0 or more", maxNew)
	}
	if len(losses) != len(pairs) {
		return nil, fmt.Errorf("loss buffer has %d elements, want %d", len(losses), len(pairs))
	}
	if err := m.cfg.check(prompt, pairs, true); err != nil {
		return nil, err
	}
	clear(losses)
	in := m.prompt(prompt, 0)
	m.host.arrange(in.rows, pairs)
	out := make([][]int32, len(pairs))
	size := func(i int) int {
		p := m.host.pairs[i]
		return max(m.plan.pairElems(in.rows, p, false), m.plan.sourceElems(in.rows, len(p.Source), maxNew))
	}
	for lo, hi := 0, 0; lo < len(pairs); lo = hi {
		hi = m.plan.passEnd(lo, len(pairs), size)
		if err := m.evaluatePass(in, lo, hi, maxNew, losses, out); err != nil {
			return nil, err
		}
	}
	m.part("")
	return out, nil
}

// evaluatePass computes the losses and outputs of the arranged pairs lo to hi.
func (m *Model) evaluatePass(in *promptInput, lo, hi, maxNew int, losses []float64, out [][]int32) error {
	m.begin()
	pairs, order := m.host.pairs[lo:hi], m.host.order[lo:hi]
	enc, spans := m.encode(in, len(pairs), func(i int) []int32 { return pairs[i].Source })
	scored := len(pairs) // Pairs without a target come last.
	for scored > 0 && len(pairs[scored-1].Target) == 0 {
		scored--
	}
	if scored > 0 {
		mark := m.batch.Mark()
		m.part("decoder forward")
		target := m.host.decoderInput(pairs[:scored], m.host.countAbsorbed(pairs[:scored]), enc)
		logits := m.decoderForward(&target, false)
		m.part("loss")
		loss, _ := m.crossEntropy(logits, target.targets)
		if err := m.downloadLosses(loss, pairs[:scored], order, losses); err != nil {
			return err
		}
		m.batch.Release(mark)
	}
	if maxNew == 0 {
		return nil
	}
	return m.decode(enc, spans, slices.Repeat([]int{maxNew}, len(spans)), func(i int) int { return order[i] }, out)
}

// encode runs the encoder on n sources and returns its output and each source's rows there.
func (m *Model) encode(prompt *promptInput, n int, source func(i int) []int32) (engine.Tensor, []engine.Span) {
	m.part("encoder forward")
	in := m.host.encoderInput(prompt, n, source)
	return m.encoderForward(&in, false), append([]engine.Span(nil), m.host.q[:n]...)
}

// decode greedily generates at most limits[i] > 0 tokens for source i, whose rows in enc are
// spans[i], and appends them to out[place(i)].
func (m *Model) decode(
	enc engine.Tensor, spans []engine.Span, limits []int, place func(i int) int, out [][]int32,
) error {
	m.part("decoding")
	maxNew := slices.Max(limits)
	d := m.newDecoding(enc, spans, maxNew)
	for d.step < maxNew && len(d.active) > 0 {
		next := make([]int32, len(d.active))
		err := d.forward(func(logits engine.Tensor) error { return m.eng.Argmax(next, logits) })
		if err != nil {
			return err
		}
		active := d.active[:0]
		for i, ex := range d.active {
			if next[i] < 0 {
				return &NaNError{Source: place(ex), Token: d.step}
			}
			if m.cfg.isEOS(next[i]) {
				continue
			}
			out[place(ex)] = append(out[place(ex)], next[i])
			d.last[ex] = next[i]
			if d.step+1 < limits[ex] {
				active = append(active, ex)
			}
		}
		d.active = active
		d.step++
	}
	return nil
}

// NaNError reports NaN logits during generation.
type NaNError struct {
	Source int // index in Generate's sources or Evaluate's pairs
	Token  int // index of the token, from 0
}

func (e *NaNError) Error() string {
	return fmt.Sprintf("source %d: logits of new token %d are NaN", e.Source, e.Token)
}

// decoding is the state of autoregressive decoding. Its per-layer KV caches are allocated in
// Model.cache.
type decoding struct {
	model  *Model
	maxNew int
	step   int
	active []int   // unfinished examples
	last   []int32 // next decoder input of each example
	enc    engine.Tensor
	spans  []engine.Span   // encoder rows of each example
	cross  []engine.Tensor // cross-attention KV cache; nil while absorption is used
	self   []engine.Tensor // self-attention KV cache, [examples·maxNew, 2·inner]
}

func (m *Model) newDecoding(enc engine.Tensor, spans []engine.Span, maxNew int) *decoding {
	d := &decoding{model: m, maxNew: maxNew, enc: enc, spans: spans}
	for i := range spans {
		d.active = append(d.active, i)
		d.last = append(d.last, m.cfg.DecoderStartToken)
	}
	for range m.decoder {
		d.self = append(d.self, m.cache.Tensor(engine.Narrow, len(spans)*maxNew, 2*m.cfg.inner()))
	}
	return d
}

// project switches from absorption to a KV cache by projecting the encoder rows of the active
// examples for every layer.
func (d *decoding) project() {
	m := d.model
	m.ops.tmp.Reset()
	var rows []int32
	moved := map[int]int{} // maps old to new span starts; beams share a span
	for _, ex := range d.active {
		s := d.spans[ex]
		if _, ok := moved[s.Start]; ok {
			continue
		}
		moved[s.Start] = len(rows)
		for i := range s.Len {
			rows = append(rows, int32(s.Start+i))
		}
	}
	for ex := range d.spans { // Inactive beams may become active later.
		d.spans[ex].Start = moved[d.spans[ex].Start]
	}
	enc := m.ops.tmp.Tensor(engine.Narrow, len(rows), m.cfg.DModel)
	m.eng.GatherRows(enc, d.enc, m.ops.tmp.Index(rows))
	for i := range m.decoder {
		d.cross = append(d.cross, m.ops.linear(m.cache, engine.Narrow, enc, m.decoder[i].cross.kv))
	}
}

// forward decodes one position of every active example and passes the logits [active, vocab] to
// read, which must not retain them.
func (d *decoding) forward(read func(logits engine.Tensor) error) error {
	m := d.model
	mark := m.batch.Mark()
	defer m.batch.Release(mark)
	if d.step == m.plan.absorbSteps() {
		d.project()
	}

	// Each active example has one query row, which attends to its cached positions and its encoder
	// output.
	n := len(d.active)
	h := &m.host
	h.ids, h.targets, h.q, h.kv, h.offset = h.ids[:0], h.targets[:0], h.q[:0], h.kv[:0], h.offset[:0]
	for i, ex := range d.active {
		h.ids = append(h.ids, d.last[ex])
		h.targets = append(h.targets, int32(ex*d.maxNew+d.step)) // the row for this position's key and value
		h.q = append(h.q, engine.Span{Start: i, Len: 1})
		h.kv = append(h.kv, engine.Span{Start: ex * d.maxNew, Len: d.step + 1})
		h.offset = append(h.offset, d.step)
	}
	ids, rows := m.batch.Index(h.ids), m.batch.Index(h.targets)
	self := m.batch.Segments(engine.SegmentSpec{Q: h.q, KV: h.kv, Offset: h.offset, Causal: true})
	for i, ex := range d.active {
		h.kv[i] = d.spans[ex]
	}
	absorbed, enc := n, d.enc
	if d.cross != nil {
		absorbed, enc = 0, d.cross[0]
	}
	cross := m.host.crossInput(enc, h.q, h.kv, absorbed)

	m.checkInterrupted()
	x := m.batch.Tensor(engine.Wide, n, m.cfg.DModel)
	m.eng.EmbedForward(x, m.embed, nil, ids)
	s := stream{x: x}
	for i := range m.decoder {
		layer := &m.decoder[i]
		ws := m.layerSpace(i, false)
		s = m.ops.selfAttentionCached(ws, &layer.self, s, d.self[i], rows, self)
		var kv engine.Tensor
		if d.cross != nil {
			kv = d.cross[i]
		}
		s, _ = m.ops.crossAttentionForward(ws, &layer.cross, s, &cross, kv)
		s, _ = m.ops.feedForwardForward(ws, &layer.ff, s)
	}
	logits, _ := m.logits(s, false)
	if err := read(logits); err != nil {
		return fmt.Errorf("next tokens: %w", err)
	}
	return nil
}
