package t5

import (
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// batchBuilder lays out examples as ragged batches. Its host buffers are reused across calls, so a
// steady-state training step does not allocate.
type batchBuilder struct {
	cfg        Config
	pass       *nn.Pass
	trainTable bool // whether the embedding table needs a gradient

	complement []int32
	ids, place []int32
	q, kv      []engine.Span
	perHead    []engine.Span
	distinct   []int32
	slot       []int32 // maps a token ID to its index in distinct, or -1
}

// encoderInput is a ragged batch of sources, each preceded by its prompt.
type encoderInput struct {
	prompt    *nn.Prompt
	ids       engine.Index // [n]: token ids, and ^i for prompt vector i
	distinct  engine.Index // [u]: the unique IDs, prompt vectors first
	place     engine.Index // [n]: each row's index into distinct
	segments  nn.Segments
	final     nn.NormSaved
	tableRows engine.Index // see batchBuilder.tableRows
}

// decoderInput is a ragged batch of targets, shifted right.
type decoderInput struct {
	ids        engine.Index  // [nt]
	spans      []engine.Span // rows of each target; valid only in training, which is not preempted
	sourceRows int
	self       nn.Segments
	cross      crossInput
	final      nn.NormSaved
	tableRows  engine.Index // see batchBuilder.tableRows
}

// crossInput describes the encoder output for cross-attention. Decoder rows [0, absorbed) attend to
// memory using weight absorption. The remaining rows attend to keys and values projected from rest.
// An unused part is nil.
type crossInput struct {
	absorbed       int
	memory, rest   engine.Tensor
	memorySegments engine.Segments // covers absorbed·heads query rows
	restSegments   nn.Segments
}

// encoderInput uploads the indexes of a batch.
func (b *batchBuilder) encoderInput(input *nn.Input, deduplicate bool) encoderInput {
	in := encoderInput{
		prompt: input.Prompt, ids: b.pass.Batch.Index(input.IDs), tableRows: b.tableRows(input.IDs),
		segments: b.pass.Segments(engine.SegmentSpec{Q: input.Spans, KV: input.Spans}, input.Prefixes),
	}
	if deduplicate {
		in.distinct, in.place = b.deduplicate(input.IDs, input.Prompt.Length)
	}
	return in
}

// deduplicate returns the distinct ids, the c prompt vectors first, and the index of each id among
// them.
func (b *batchBuilder) deduplicate(ids []int32, c int) (distinct, place engine.Index) {
	for len(b.slot) < b.cfg.VocabSize {
		b.slot = append(b.slot, -1)
	}

	b.distinct = b.distinct[:0]
	for r := range c {
		b.distinct = append(b.distinct, ^int32(r))
	}

	b.place = slices.Grow(b.place[:0], len(ids))[:len(ids)]
	places, slots := b.place, b.slot
	for i, id := range ids {
		if id < 0 {
			places[i] = ^id
			continue
		}
		if slots[id] < 0 {
			slots[id] = int32(len(b.distinct))
			b.distinct = append(b.distinct, id)
		}
		places[i] = slots[id]
	}

	for _, id := range b.distinct[c:] {
		b.slot[id] = -1
	}
	return b.pass.Batch.Index(b.distinct), b.pass.Batch.Index(b.place)
}

// decoderInput lays out the targets of pairs. sources holds their spans in enc. The pairs
// [0, absorbed) use absorbed cross-attention.
func (b *batchBuilder) decoderInput(
	pairs []nn.Pair, prefixes []*adapter.Prefix, sources []engine.Span, absorbed int, enc engine.Tensor,
) decoderInput {
	b.q = append(b.q[:0], sources...)
	b.kv = b.kv[:0]
	b.ids = b.ids[:0]

	for _, p := range pairs {
		b.kv = append(b.kv, engine.Span{Start: len(b.ids), Len: len(p.Target)})
		b.ids = append(b.ids, b.cfg.DecoderStartToken)
		b.ids = append(b.ids, p.Target[:len(p.Target)-1]...)
	}

	return decoderInput{
		tableRows:  b.tableRows(b.ids),
		ids:        b.pass.Batch.Index(b.ids),
		spans:      b.kv,
		sourceRows: enc.Rows(),
		self:       b.pass.Segments(engine.SegmentSpec{Q: b.kv, KV: b.kv, Causal: true}, prefixes),
		cross:      b.crossInput(enc, b.kv, b.q, prefixes, absorbed),
	}
}

// crossInput makes the decoder rows targets[i] attend to the rows sources[i] of enc. Examples [0,
// absorbed) use absorption and have no prefix. It modifies sources.
func (b *batchBuilder) crossInput(
	enc engine.Tensor, targets, sources []engine.Span, prefixes []*adapter.Prefix, absorbed int,
) crossInput {
	var in crossInput
	heads := b.cfg.NumHeads
	rows := 0 // number of encoder rows in absorbed examples
	if absorbed > 0 {
		b.perHead = b.perHead[:0]
		for i, t := range targets[:absorbed] {
			b.perHead = append(b.perHead, engine.Span{Start: t.Start * heads, Len: t.Len * heads})
			rows = max(rows, sources[i].Start+sources[i].Len)
			in.absorbed = t.Start + t.Len
		}
		in.memory = b.pass.Batch.View(enc, 0, rows, 0, b.cfg.DModel)
		in.memorySegments = b.pass.Batch.Segments(engine.SegmentSpec{Q: b.perHead, KV: sources[:absorbed]})
	}

	if absorbed < len(targets) {
		targets = targets[absorbed:]
		sources = sources[absorbed:]
		end := 0
		b.perHead = b.perHead[:0]

		for i := range targets {
			b.perHead = append(b.perHead, engine.Span{Start: targets[i].Start - in.absorbed, Len: targets[i].Len})
			end = max(end, sources[i].Start+sources[i].Len)
			sources[i].Start -= rows
		}

		in.rest = b.pass.Batch.View(enc, rows, end-rows, 0, enc.Cols())
		prefixes = prefixes[min(absorbed, len(prefixes)):]
		in.restSegments = b.pass.Segments(engine.SegmentSpec{Q: b.perHead, KV: sources}, prefixes)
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
	return b.pass.Batch.Index(b.complement)
}
