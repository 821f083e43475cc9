package t5

import (
	"slices"

	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// cache implements nn.Cache. A sequence's source rows hold its encoder output. Its KV rows are
// MaxNew self-attention rows per beam, followed by the cross-attention rows if absorption ends
// before MaxNew.
type cache struct {
	*network
	enc engine.Tensor   // [source rows, d_model]
	kv  []engine.Tensor // [KV rows, 2·inner] for each decoder layer
}

// NewCache implements nn.Generator.
func (m *network) NewCache(ws engine.Workspace, sourceRows, kvRows int) nn.Cache {
	c := &cache{network: m, enc: ws.Tensor(engine.Narrow, sourceRows, m.cfg.DModel)}
	for range m.decoder {
		c.kv = append(c.kv, ws.Tensor(engine.Narrow, kvRows, 2*m.cfg.inner()))
	}
	return c
}

func (c *cache) Layers() []engine.Tensor { return c.kv }

// BeamRows returns those of self-attention.
func (c *cache) BeamRows(q *nn.Sequence, beam int) engine.Span {
	return engine.Span{Start: q.KVRows.Start + beam*q.Query.MaxNew, Len: q.Position + 1}
}

func crossRows(q *nn.Sequence) engine.Span {
	return engine.Span{Start: q.KVRows.Start + q.KVRows.Len - q.SourceRows.Len, Len: q.SourceRows.Len}
}

func (c *cache) Prefill(in *nn.Input, batch []*nn.Sequence) {
	var rows []int32
	for _, q := range batch {
		rows = nn.AppendRows(rows, q.SourceRows)
	}
	enc := c.Encode(in)
	c.Engine.ScatterRows(c.enc, enc, c.Batch.Index(rows))
}

// Score computes the targets of a sequence as a tree, which attends to the source in one segment.
func (c *cache) Score(batch []*nn.Sequence) (engine.Tensor, []int32) {
	var tree nn.TargetTree
	var rows []int32
	var nodes, sources []engine.Span
	var ofSequence, ofTarget []*adapter.Prefix
	absorbed := 0

	for i, q := range batch {
		nodes = append(nodes, tree.Add(c.cfg.DecoderStartToken, q.NextTargets()))
		sources = append(sources, engine.Span{Start: len(rows), Len: q.SourceRows.Len})
		rows = nn.AppendRows(rows, q.SourceRows)
		ofSequence = append(ofSequence, q.Query.Adapter.Prefix)
		for len(ofTarget) < len(tree.Self.Q) {
			ofTarget = append(ofTarget, q.Query.Adapter.Prefix)
		}
		if q.Group == absorbedGroup {
			absorbed = i + 1
		}
	}

	c.Part("decoder forward")
	self := c.Segments(tree.Self, ofTarget)
	cross := c.host.crossInput(c.Gather(c.Batch, c.enc, rows), nodes, sources, ofSequence, absorbed)
	x := c.embedTokens(tree.IDs)
	for i := range c.decoder {
		c.Poll()
		layer := &c.decoder[i]
		ws := c.LayerSpace(i, false)
		x = c.SelfAttentionShared(ws, &layer.self, x, &tree, self)
		x, _ = c.crossAttentionForward(ws, &layer.cross, x, &cross, nil)
		x, _ = c.FeedForwardForward(ws, &layer.ff, x)
	}
	return c.finalNorm(x, false).Y, tree.Rows
}

func (c *cache) embedTokens(ids []int32) nn.Stream {
	x := c.Batch.Tensor(engine.Wide, len(ids), c.cfg.DModel)
	c.Engine.EmbedForward(x, c.embed, nil, c.Batch.Index(ids))
	return nn.Stream{X: x}
}

// Next puts the sequences that use absorption before those with a cross-attention KV cache.
func (c *cache) Next(batch []*nn.Sequence) engine.Tensor {
	absorbs := func(q *nn.Sequence) bool { return q.Position < c.planQuery(&q.Query).absorbSteps() }
	absorbing, others := nn.Partition(batch, absorbs)
	copy(batch, slices.Concat(absorbing, others))
	c.project(batch)

	var ids, rows []int32
	var prefixes []*adapter.Prefix
	spec := engine.SegmentSpec{Causal: true}
	for _, q := range batch {
		for beam := range q.Beams() {
			last := c.cfg.generationStart()
			self := c.BeamRows(q, beam)
			if q.Position > 0 {
				last = q.LastToken(beam)
			}
			ids = append(ids, last)
			rows = append(rows, int32(self.Start+q.Position))
			spec.Q = append(spec.Q, engine.Span{Start: len(spec.Q), Len: 1})
			spec.KV = append(spec.KV, self)
			spec.Offset = append(spec.Offset, q.Position)
			prefixes = append(prefixes, q.Query.Adapter.Prefix)
		}
	}

	newRows := c.Batch.Index(rows)
	self := c.Segments(spec, prefixes)
	cross := c.decodingInput(absorbing, others)
	x := c.embedTokens(ids)
	for i := range c.decoder {
		c.Poll()
		layer := &c.decoder[i]
		ws := c.LayerSpace(i, false)
		x = c.SelfAttentionCached(ws, &layer.self, x, c.kv[i], newRows, self)
		x, _ = c.crossAttentionForward(ws, &layer.cross, x, &cross, c.kv[i])
		x, _ = c.FeedForwardForward(ws, &layer.ff, x)
	}
	return c.finalNorm(x, false).Y
}

// decodingInput returns the cross-attention input of a step. The beams of a sequence are one segment, so that
// its keys and values are read only once.
func (c *cache) decodingInput(absorbing, projected []*nn.Sequence) crossInput {
	var memory []engine.Span
	for _, q := range absorbing {
		memory = append(memory, q.SourceRows)
	}
	in := c.host.crossInput(c.enc, beamRows(absorbing), memory, nil, len(memory))
	if len(projected) == 0 {
		return in
	}

	rest := engine.SegmentSpec{Q: beamRows(projected)}
	var prefixes []*adapter.Prefix
	for _, q := range projected {
		rest.KV = append(rest.KV, crossRows(q))
		prefixes = append(prefixes, q.Query.Adapter.Prefix)
	}
	in.restSegments = c.Segments(rest, prefixes)
	return in
}

// beamRows returns the rows of each sequence in a step, which has one for each beam.
func beamRows(batch []*nn.Sequence) []engine.Span {
	spans := make([]engine.Span, len(batch))
	start := 0
	for i, q := range batch {
		spans[i] = engine.Span{Start: start, Len: q.Beams()}
		start += q.Beams()
	}
	return spans
}

// project fills the cross-attention KV cache of the sequences whose absorption has just ended.
func (c *cache) project(batch []*nn.Sequence) {
	var from, to []int32
	for _, q := range batch {
		if q.Position == c.planQuery(&q.Query).absorbSteps() {
			from = nn.AppendRows(from, q.SourceRows)
			to = nn.AppendRows(to, crossRows(q))
		}
	}

	if from == nil {
		return
	}

	enc := c.Gather(c.Batch, c.enc, from)
	rows := c.Batch.Index(to)
	for i := range c.decoder {
		c.Poll()
		c.Tmp.Reset()
		kv := c.Linear(c.Tmp, engine.Narrow, enc, c.decoder[i].cross.kv)
		c.Engine.ScatterRows(c.kv[i], kv, rows)
	}
}
