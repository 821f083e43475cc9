package t5

import (
	"github.com/dptune/dpt/model/engine"
)

// batchBuilder lays out examples as ragged batches. Its host buffers are reused across calls, so a
// steady-state training step does not allocate.
type batchBuilder struct {
	cfg        Config
	plan       *planner
	batch      engine.Workspace
	trainTable bool // whether the embedding table needs a gradient

	complement   []int32
	pairs        []Pair // the pairs in execution order
	order        []int  // original index of each element of pairs
	microBatch   []int  // micro-batch of each pair, by original index
	one          [1]int // backs the sizes argument in LossGrad
	ids, targets []int32
	q, kv        []engine.Span
	perHead      []engine.Span
	offset       []int
	distinct     []int32
	slot         []int32 // maps a token ID to its index in distinct, or -1
	losses       []float64
	logits       []float64
	grad         []float64
}

// promptInput holds the prompt of a call and its per-micro-batch gradient accumulators.
type promptInput struct {
	rows         int           // total prompt length c
	x            engine.Tensor // [c, d_model]; nil without a prompt
	spans        []engine.Span // prompt rows of each source; nil if all sources share one prompt
	microBatches int           // 0 without gradients
	// dx [microBatches·c, d_model] and dqkv [microBatches·c, 3·inner] accumulate the prompt rows'
	// gradients at the residual stream and at the output of the first QKV projection. Examples are
	// added sequentially in a fixed order, so a sum depends neither on other micro-batches nor on
	// pass boundaries.
	dx, dqkv engine.Tensor
}

// of returns the rows of the i-th source's prompt.
func (p *promptInput) of(i int) engine.Span {
	if p.spans == nil {
		return engine.Span{Len: p.rows}
	}
	return p.spans[i]
}

// encoderInput is a ragged batch of sources, each preceded by its prompt.
type encoderInput struct {
	prompt    *promptInput
	ids       engine.Index // [n]: token ids, and ^i for prompt row i
	distinct  engine.Index // [u]: the unique IDs, prompt rows first
	place     engine.Index // [n]: each row's index into distinct
	segments  engine.Segments
	final     normSaved
	tableRows engine.Index // see batchBuilder.tableRows
}

// decoderInput is a ragged batch of targets, shifted right.
type decoderInput struct {
	ids       engine.Index // [nt]
	targets   engine.Index // [nt]
	self      engine.Segments
	cross     crossInput
	final     normSaved
	tableRows engine.Index // see batchBuilder.tableRows
}

// crossInput describes the encoder output for cross-attention. Decoder rows [0, absorbed) attend to
// memory using weight absorption. The remaining rows attend to keys and values projected from rest.
// An unused part is nil.
type crossInput struct {
	absorbed       int
	memory, rest   engine.Tensor
	memorySegments engine.Segments // covers absorbed·heads query rows
	restSegments   engine.Segments
}

// Check validates a batch. It rejects empty sequences, out-of-range token IDs, and a prompt whose
// size is not a multiple of d_model.
func (m *Model) Check(prompt []float32, pairs []Pair) error { return m.cfg.check(prompt, pairs, false) }

// begin releases the tensors of the previous pass.
func (m *Model) begin() {
	for _, ws := range []engine.Workspace{
		m.batch, m.layers[0], m.layers[1], m.ops.tmp, m.ops.pending, m.grads,
	} {
		ws.Reset()
	}
}

// prompt starts a call: it uploads the prompt and allocates one gradient accumulator per
// micro-batch.
func (m *Model) prompt(prompt []float32, microBatches int) *promptInput {
	m.call.Reset()
	d := m.cfg.DModel
	m.promptIn = promptInput{rows: len(prompt) / d, microBatches: microBatches}
	in := &m.promptIn
	if in.rows == 0 {
		return in
	}
	in.x = m.call.Tensor(engine.Wide, in.rows, d)
	m.eng.Upload(in.x, prompt)
	if microBatches > 0 {
		rows := microBatches * in.rows
		in.dx, in.dqkv = m.call.Tensor(engine.Wide, rows, d), m.call.Tensor(engine.Wide, rows, 3*m.cfg.inner())
		m.eng.Zero(in.dx)
		m.eng.Zero(in.dqkv)
	}
	return in
}

// arrange orders pairs for execution: absorbed cross-attention first, then the others.
func (b *batchBuilder) arrange(c int, pairs []Pair) {
	b.pairs, b.order = b.pairs[:0], b.order[:0]
	for _, absorbed := range [...]bool{true, false} {
		for i, p := range pairs {
			if b.plan.absorbs(c+len(p.Source), len(p.Target)) == absorbed {
				b.pairs, b.order = append(b.pairs, p), append(b.order, i)
			}
		}
	}
}

// encoderInput lays out n sources with their prompts, and sets b.q to their spans.
func (b *batchBuilder) encoderInput(prompt *promptInput, n int, source func(i int) []int32) encoderInput {
	in := encoderInput{prompt: prompt}
	b.ids, b.q = b.ids[:0], b.q[:0]
	for i := range n {
		start := len(b.ids)
		rows := prompt.of(i)
		for r := range rows.Len {
			b.ids = append(b.ids, ^int32(rows.Start+r))
		}
		b.ids = append(b.ids, source(i)...)
		b.q = append(b.q, engine.Span{Start: start, Len: len(b.ids) - start})
	}
	in.ids, in.tableRows = b.batch.Index(b.ids), b.tableRows(b.ids)
	in.segments = b.batch.Segments(engine.SegmentSpec{Q: b.q, KV: b.q})
	if !b.plan.opt.NoFirstLayer {
		in.distinct, in.place = b.deduplicate(b.ids, prompt.rows)
	}
	return in
}

// gradientRows maps each encoder row of the arranged pairs [lo, hi) to its gradient accumulator.
// The value ^i selects row i of the prompt gradients.
func (b *batchBuilder) gradientRows(in *encoderInput, lo, hi int) engine.Index {
	if in.prompt.microBatches <= 1 {
		return in.ids
	}
	b.ids = b.ids[:0]
	for i := lo; i < hi; i++ {
		start := b.microBatch[b.order[i]] * in.prompt.rows
		for r := range in.prompt.rows {
			b.ids = append(b.ids, ^int32(start+r))
		}
		b.ids = append(b.ids, b.pairs[i].Source...)
	}
	return b.batch.Index(b.ids)
}

// deduplicate returns the distinct ids, the c prompt rows first, and the index of each id among
// them.
func (b *batchBuilder) deduplicate(ids []int32, c int) (distinct, place engine.Index) {
	for len(b.slot) < b.cfg.VocabSize {
		b.slot = append(b.slot, -1)
	}
	b.distinct, b.targets = b.distinct[:0], b.targets[:0]
	for r := range c {
		b.distinct = append(b.distinct, ^int32(r))
	}
	for _, id := range ids {
		if id < 0 {
			b.targets = append(b.targets, ^id)
			continue
		}
		if b.slot[id] < 0 {
			b.slot[id] = int32(len(b.distinct))
			b.distinct = append(b.distinct, id)
		}
		b.targets = append(b.targets, b.slot[id])
	}
	for _, id := range b.distinct[c:] {
		b.slot[id] = -1
	}
	return b.batch.Index(b.distinct), b.batch.Index(b.targets)
}

// countAbsorbed counts the arranged pairs whose cross-attention is absorbed. b.q has the spans
// of their sources.
func (b *batchBuilder) countAbsorbed(pairs []Pair) (absorbed int) {
	for i, p := range pairs {
		if b.plan.absorbs(b.q[i].Len, len(p.Target)) {
			absorbed = i + 1
		}
	}
	return absorbed
}

// decoderInput lays out the targets of pairs. b.q must hold the sources' spans in enc. The pairs
// [0, absorbed) use absorbed cross-attention.
func (b *batchBuilder) decoderInput(pairs []Pair, absorbed int, enc engine.Tensor) decoderInput {
	b.ids, b.targets, b.kv = b.ids[:0], b.targets[:0], b.kv[:0]
	for _, p := range pairs {
		b.kv = append(b.kv, engine.Span{Start: len(b.ids), Len: len(p.Target)})
		b.ids = append(b.ids, b.cfg.DecoderStartToken)
		b.ids = append(b.ids, p.Target[:len(p.Target)-1]...)
		b.targets = append(b.targets, p.Target...)
	}
	return decoderInput{
		tableRows: b.tableRows(b.ids),
		ids:       b.batch.Index(b.ids),
		targets:   b.batch.Index(b.targets),
		self:      b.batch.Segments(engine.SegmentSpec{Q: b.kv, KV: b.kv, Causal: true}),
		cross:     b.crossInput(enc, b.kv, b.q[:len(pairs)], absorbed),
	}
}

// crossInput makes the decoder rows targets[i] attend to the rows sources[i] of enc. Examples [0,
// absorbed) use absorption. It modifies sources.
func (b *batchBuilder) crossInput(enc engine.Tensor, targets, sources []engine.Span, absorbed int) crossInput {
	var in crossInput
	d, heads := b.cfg.DModel, b.cfg.NumHeads
	rows := 0 // number of encoder rows in absorbed examples
	if absorbed > 0 {
		b.perHead = b.perHead[:0]
		for i, t := range targets[:absorbed] {
			b.perHead = append(b.perHead, engine.Span{Start: t.Start * heads, Len: t.Len * heads})
			rows = max(rows, sources[i].Start+sources[i].Len)
			in.absorbed = t.Start + t.Len
		}
		in.memory = b.batch.View(enc, 0, rows, 0, d)
		in.memorySegments = b.batch.Segments(engine.SegmentSpec{Q: b.perHead, KV: sources[:absorbed]})
	}
	if absorbed < len(targets) {
		targets, sources = targets[absorbed:], sources[absorbed:]
		end := 0
		b.perHead = b.perHead[:0]
		for i := range targets {
			b.perHead = append(b.perHead, engine.Span{Start: targets[i].Start - in.absorbed, Len: targets[i].Len})
			end = max(end, sources[i].Start+sources[i].Len)
			sources[i].Start -= rows
		}
		in.rest = b.batch.View(enc, rows, end-rows, 0, enc.Cols())
		in.restSegments = b.batch.Segments(engine.SegmentSpec{Q: b.perHead, KV: sources})
	}
	return in
}

// tableRows returns the index that makes EmbedBackward accumulate the gradient of the embedding
// table, or nil if the table is frozen. Complementing the IDs treats the table as a prompt.
func (b *batchBuilder) tableRows(ids []int32) engine.Index {
	if !b.trainTable {
		return nil
	}
	b.complement = b.complement[:0]
	for _, id := range ids {
		b.complement = append(b.complement, ^id)
	}
	return b.batch.Index(b.complement)
}
