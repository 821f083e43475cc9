package t5

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// Session runs inference one step at a time. Sequences may join and leave between steps (continuous
// batching), and each result is bitwise independent of the other sequences and of the schedule.
// Only NewSequence is safe for concurrent use.
type Session struct {
	m *Model

	enc             engine.Tensor   // encoder outputs, [rows, d_model]
	kv              []engine.Tensor // KV cache of each decoder layer, [rows, 2·inner]
	encRows, kvRows rowAllocator
	stepElems       int

	depth  int         // number of steps in progress
	nested []passState // workspaces of the steps that preempt another
}

// MaxDepth is the number of nested steps for which a Session budgets memory.
const MaxDepth = 3

// maxCacheRows bounds the caches of small models and of large memory limits.
const maxCacheRows = 1 << 17

// NewSession divides Options.MaxElems equally between the caches and the activations of steps. The
// memory is freed when the engine is closed.
func NewSession(m *Model) *Session {
	half := cmp.Or(m.MaxElems(), math.MaxInt) / 2
	rows := min(half/m.cfg.cacheElems(1, 1), maxCacheRows)
	s := newSession(m, m.eng.NewWorkspace(), rows, rows)
	s.encRows.shared, s.kvRows.shared, s.stepElems = rows-rows/8, rows-rows/8, half/MaxDepth
	return s
}

func newSession(m *Model, ws engine.Workspace, encRows, kvRows int) *Session {
	s := &Session{
		m: m, enc: ws.Tensor(engine.Narrow, encRows, m.cfg.DModel),
		encRows: rowAllocator{shared: encRows, size: encRows}, kvRows: rowAllocator{shared: kvRows, size: kvRows},
	}
	for range m.decoder {
		s.kv = append(s.kv, ws.Tensor(engine.Narrow, kvRows, 2*m.cfg.inner()))
	}
	return s
}

// ErrTooLarge reports a query that does not fit in an empty Session.
var ErrTooLarge = errors.New("the input exceeds the memory limit")

// NewSequence validates a query, which uses prompt instead of q.Prompt.
func (s *Session) NewSequence(prompt []float32, q Query) (*Sequence, error) {
	cfg := s.m.cfg
	if err := cmp.Or(cfg.checkPrompt(prompt), cfg.checkQuery(q), s.m.CheckLoRA(q.LoRA)); err != nil {
		return nil, err
	}
	seq := newSequence(cfg, s.m.lora.base, prompt, q)
	if rows := max(seq.enc.Len, seq.kv.Len); rows > s.kvRows.shared {
		return nil, fmt.Errorf("%w: it needs %d cached tokens, want at most %d", ErrTooLarge, rows, s.kvRows.shared)
	}
	if seq.stepElems > s.stepElems {
		return nil, fmt.Errorf("%w: it needs %d bytes per step, want at most %d",
			ErrTooLarge, 4*seq.stepElems, 4*s.stepElems)
	}
	return seq, nil
}

// StepElems returns the limit on the sum of [Sequence.StepElems] in one step.
func (s *Session) StepElems() int { return s.stepElems }

// Start allocates a sequence's cache rows and reports whether there was room. An eighth of the rows
// is a reserve, which is used instead of the others if reserve is set.
func (s *Session) Start(seq *Sequence, reserve bool) bool {
	if !s.encRows.allocate(&seq.enc, reserve) {
		return false
	}
	if seq.started = s.kvRows.allocate(&seq.kv, reserve); !seq.started {
		s.encRows.free(seq.enc)
	}
	return seq.started
}

// Release frees a sequence's cache rows, if it has any. The sequence must not be stepped again.
func (s *Session) Release(seq *Sequence) {
	if seq.started {
		s.encRows.free(seq.enc)
		s.kvRows.free(seq.kv)
	}
	seq.started = false
}

// Step advances started, unfinished sequences by one step. An error invalidates all of them. If
// yield is not nil, it is called between layers and may preempt the step by calling Step for other
// sequences.
func (s *Session) Step(batch []*Sequence, yield func()) (err error) {
	m := s.m
	if s.depth > len(s.nested) {
		s.nested = append(s.nested, newPassState(m))
	}
	if i := s.depth - 1; i >= 0 {
		swap := func() { m.passState, s.nested[i] = s.nested[i], m.passState }
		swap()
		defer swap()
	}
	lora := m.lora.current
	s.depth, m.yield = s.depth+1, yield
	defer func() { s.depth, m.yield, err = s.depth-1, nil, cmp.Or(err, m.SetLoRA(lora)) }()
	defer endInterrupted(&err)

	for len(batch) > 0 {
		var group []*Sequence
		l := batch[0].query.LoRA
		group, batch = partition(batch, func(q *Sequence) bool { return q.query.LoRA == l })
		if err := m.SetLoRA(l); err != nil {
			return err
		}
		encoded, fresh := partition(group, func(q *Sequence) bool { return q.encoded })
		scoring, decoding := partition(encoded, (*Sequence).scoring)
		if err := cmp.Or(s.encode(fresh), s.score(scoring), s.decode(decoding)); err != nil {
			return err
		}
	}
	m.part("")
	return nil
}

// encode runs the encoder, caches its output, and applies classification heads.
func (s *Session) encode(batch []*Sequence) error {
	if len(batch) == 0 {
		return nil
	}
	m := s.m
	m.begin()
	m.part("encoder forward")
	in := m.host.encoderInput(s.uploadPrompts(batch), len(batch), func(i int) []int32 { return batch[i].query.Source })
	enc := m.encoderForward(&in, false)
	var rows []int32
	for i, q := range batch {
		rows, q.encoded = appendRows(rows, q.enc), true
		if head := q.query.Head; head != nil {
			features, err := m.pool(enc, m.host.q[i], len(q.query.Source))
			if err != nil {
				return err
			}
			q.Reply = Reply{Losses: head.Losses(features), Features: features}
		}
	}
	m.eng.ScatterRows(s.enc, enc, m.batch.Index(rows))
	return nil
}

// uploadPrompts uploads the distinct prompts of a batch.
func (s *Session) uploadPrompts(batch []*Sequence) *promptInput {
	d := s.m.cfg.DModel
	var all []float32
	spans, seen := make([]engine.Span, len(batch)), map[*float32]engine.Span{}
	for i, q := range batch {
		if len(q.prompt) == 0 {
			continue
		}
		key := &q.prompt[0]
		if rows := len(q.prompt) / d; seen[key].Len != rows {
			seen[key] = engine.Span{Start: len(all) / d, Len: rows}
			all = append(all, q.prompt...)
		}
		spans[i] = seen[key]
	}
	in := s.m.prompt(all, 0)
	in.spans = spans
	return in
}

// score computes the losses of each sequence's next targets.
func (s *Session) score(batch []*Sequence) error {
	if len(batch) == 0 {
		return nil
	}
	m, h := s.m, &s.m.host
	m.begin()
	m.part("decoder forward")
	h.pairs, h.order, h.q = h.pairs[:0], h.order[:0], h.q[:0]
	var rows []int32
	var owners []*Sequence
	absorbed := 0
	for _, q := range slices.Concat(partition(batch, func(q *Sequence) bool { return q.absorbed })) {
		targets, _ := q.nextTargets()
		for _, t := range targets {
			h.order, owners = append(h.order, len(h.pairs)), append(owners, q)
			h.pairs, h.q = append(h.pairs, Pair{Target: t}), append(h.q, engine.Span{Start: len(rows), Len: q.enc.Len})
		}
		if rows = appendRows(rows, q.enc); q.absorbed {
			absorbed = len(h.pairs)
		}
	}
	target := h.decoderInput(h.pairs, absorbed, s.gather(m.batch, s.enc, rows))
	logits := m.decoderForward(&target, false)
	m.part("loss")
	loss, _ := m.crossEntropy(logits, target.targets)
	losses := make([]float64, len(h.pairs))
	if err := m.downloadLosses(loss, h.pairs, h.order, losses); err != nil {
		return err
	}
	for i, q := range owners {
		if q.Losses = append(q.Losses, losses[i]); !q.scoring() && q.more != nil {
			q.query.Targets, q.more = append(q.query.Targets, q.more()...), nil
		}
	}
	return nil
}

// gather copies rows of a cache to a new tensor in ws.
func (s *Session) gather(ws engine.Workspace, cache engine.Tensor, rows []int32) engine.Tensor {
	t := ws.Tensor(engine.Narrow, len(rows), cache.Cols())
	s.m.eng.GatherRows(t, cache, ws.Index(rows))
	return t
}

func appendRows(rows []int32, span engine.Span) []int32 {
	for i := range span.Len {
		rows = append(rows, int32(span.Start+i))
	}
	return rows
}

// rowAllocator is a first-fit allocator. Rows [shared, size) are the reserve.
type rowAllocator struct {
	shared, size int
	used         []engine.Span // sorted by Start
}

// allocate sets span.Start and reports whether span.Len consecutive rows were free.
func (a *rowAllocator) allocate(span *engine.Span, reserve bool) bool {
	if span.Len == 0 {
		return true
	}
	start, end, i := 0, a.shared, 0
	if reserve {
		start, end = a.shared, a.size
	}
	for ; i < len(a.used) && a.used[i].Start < start+span.Len; i++ {
		start = max(start, a.used[i].Start+a.used[i].Len)
	}
	if start+span.Len > end {
		return false
	}
	span.Start = start
	a.used = slices.Insert(a.used, i, *span)
	return true
}

func (a *rowAllocator) free(span engine.Span) {
	a.used = slices.DeleteFunc(a.used, func(s engine.Span) bool { return s == span })
}
