package t5

import (
	"fmt"
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// decode generates one token for each sequence.
func (s *Session) decode(batch []*Sequence) error {
	if len(batch) == 0 {
		return nil
	}
	m := s.m
	m.begin()
	m.part("decoding")
	absorbed, cached := partition(batch, func(q *Sequence) bool { return q.position < q.absorbSteps })
	s.project(cached)
	logits := s.nextLogits(absorbed, cached)
	next := make([]int32, logits.Rows())
	if err := m.eng.Argmax(next, logits); err != nil {
		return fmt.Errorf("next tokens: %w", err)
	}
	row := 0
	for _, q := range slices.Concat(absorbed, cached) {
		n := len(q.hypotheses())
		switch {
		case slices.Contains(next[row:row+n], -1):
			q.Err = &NaNError{Token: q.position}
		case q.search != nil:
			if err := s.extend(q, m.batch.View(logits, row, n, 0, logits.Cols())); err != nil {
				return err
			}
		case m.cfg.isEOS(next[row]):
			q.generated = true
		default:
			q.Output = append(q.Output, next[row])
			q.generated = len(q.Output) == q.query.MaxNew
		}
		q.position++
		row += n
	}
	return nil
}

// project fills the cross-attention KV cache of the sequences that stop using absorption now.
func (s *Session) project(batch []*Sequence) {
	var from, to []int32
	for _, q := range batch {
		if q.position == q.absorbSteps {
			from, to = appendRows(from, q.enc), appendRows(to, q.crossRows())
		}
	}
	if from == nil {
		return
	}
	m := s.m
	enc, rows := s.gather(m.batch, s.enc, from), m.batch.Index(to)
	for i := range m.decoder {
		m.checkInterrupted()
		m.ops.tmp.Reset()
		m.eng.ScatterRows(s.kv[i], m.ops.linear(m.ops.tmp, engine.Narrow, enc, m.decoder[i].cross.kv), rows)
	}
}

// nextLogits decodes one position and returns the logits [hypotheses, vocab], first for the
// sequences that use absorption and then for those with a cross-attention KV cache.
func (s *Session) nextLogits(absorbed, cached []*Sequence) engine.Tensor {
	m, h := s.m, &s.m.host
	h.ids, h.targets, h.q, h.kv, h.offset = h.ids[:0], h.targets[:0], h.q[:0], h.kv[:0], h.offset[:0]
	var memory, projected []engine.Span
	for i, q := range slices.Concat(absorbed, cached) {
		for beam, partial := range q.hypotheses() {
			last, self := valueOr(m.cfg.GenerationStartToken, m.cfg.DecoderStartToken), q.selfRows(beam)
			if q.position > 0 {
				last = partial.ids[q.position-1]
			}
			h.ids, h.targets = append(h.ids, last), append(h.targets, int32(self.Start+q.position))
			h.q = append(h.q, engine.Span{Start: len(h.q), Len: 1})
			h.kv, h.offset = append(h.kv, self), append(h.offset, q.position)
			if i < len(absorbed) {
				memory = append(memory, q.enc)
			} else {
				projected = append(projected, q.crossRows())
			}
		}
	}
	ids, rows := m.batch.Index(h.ids), m.batch.Index(h.targets)
	self := m.batch.Segments(engine.SegmentSpec{Q: h.q, KV: h.kv, Offset: h.offset, Causal: true})
	cross := h.crossInput(s.enc, h.q[:len(memory)], memory, len(memory))
	if projected != nil {
		cross.restSegments = m.batch.Segments(engine.SegmentSpec{Q: h.q[:len(projected)], KV: projected})
	}

	x := stream{x: m.batch.Tensor(engine.Wide, ids.Len(), m.cfg.DModel)}
	m.eng.EmbedForward(x.x, m.embed, nil, ids)
	for i := range m.decoder {
		m.checkInterrupted()
		layer, ws := &m.decoder[i], m.layerSpace(i, false)
		x = m.ops.selfAttentionCached(ws, &layer.self, x, s.kv[i], rows, self)
		x, _ = m.ops.crossAttentionForward(ws, &layer.cross, x, &cross, s.kv[i])
		x, _ = m.ops.feedForwardForward(ws, &layer.ff, x)
	}
	logits, _ := m.logits(x, false)
	return logits
}

// extend performs one step of sampling or beam search, and reorders the beams' KV caches.
func (s *Session) extend(q *Sequence, logits engine.Tensor) error {
	m := s.m
	m.checkInterrupted()
	m.host.logits = sized(m.host.logits, logits.Rows()*logits.Cols())
	if err := m.eng.Download(m.host.logits, logits); err != nil {
		return fmt.Errorf("next tokens: %w", err)
	}
	var from, to []int32
	for beam, parent := range q.search.extend(m.cfg, m.host.logits, m.checkInterrupted) {
		if beam != parent {
			from, to = appendRows(from, q.selfRows(parent)), appendRows(to, q.selfRows(beam))
		}
	}
	if q.generated = q.search.done; q.generated {
		q.Output = q.search.finished[0].ids
	} else if q.search.Sample {
		q.Output = q.search.running[0].ids
	}
	for i := 0; from != nil && i < len(s.kv); i++ {
		m.checkInterrupted()
		m.ops.tmp.Reset()
		m.eng.ScatterRows(s.kv[i], s.gather(m.ops.tmp, s.kv[i], from), m.ops.tmp.Index(to))
	}
	return nil
}
