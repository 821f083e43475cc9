package llama

import (
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/nn"
)

// batch is a ragged batch of token runs. Each run continues a context, whose keys and values have
// already been computed: the common prefix, or the cached start of a sequence.
type batch struct {
	prompt  engine.Tensor   // the rows that negative IDs select
	context []engine.Tensor // [rows, 2·kv] for each layer; nil if no run has a context
	// inPlace is set if the context has room for each run right after the run's context. Otherwise
	// each layer copies the contexts and the runs to a scratch tensor.
	inPlace bool
	// keep, if set, receives the keys and values [key rows, 2·kv] of each layer in turn, before
	// attention reads them. They are valid only during the call.
	keep func(keys engine.Tensor)

	ids         []int32
	angles      []float32
	spec        engine.SegmentSpec
	contextRows []int32 // the context's row for each key row, or 0 for those of the runs
	ownRows     []int32 // the key row of each token

	// upload sets these fields.
	rotations                   engine.Tensor // [tokens, head_dim]
	segments                    engine.Segments
	contextIndex, ownIndex, all engine.Index // all lists the rows of the tokens.
}

// add appends a run, which consists of the given parts, and returns its rows.
func (m *network) add(b *batch, context engine.Span, parts ...[]int32) engine.Span {
	run := engine.Span{Start: len(b.ids)}
	for _, ids := range parts {
		b.ids = append(b.ids, ids...)
		run.Len += len(ids)
	}

	keys := engine.Span{Start: context.Start, Len: context.Len + run.Len}
	if !b.inPlace {
		keys.Start = len(b.contextRows)
		b.contextRows = nn.AppendRows(b.contextRows, context)
		b.contextRows = append(b.contextRows, make([]int32, run.Len)...)
	}

	for position := context.Len; position < keys.Len; position++ {
		b.angles = append(b.angles, m.rotations.of(position)...)
		b.ownRows = append(b.ownRows, int32(keys.Start+position))
	}

	b.spec.Q = append(b.spec.Q, run)
	b.spec.KV = append(b.spec.KV, keys)
	b.spec.Offset = append(b.spec.Offset, context.Len)
	return run
}

// upload copies the layout of a complete batch to ws.
func (m *network) upload(ws engine.Workspace, b *batch) {
	b.spec.Causal = true
	b.rotations = ws.Tensor(engine.Wide, len(b.ids), m.cfg.HeadDim)
	m.Engine.Upload(b.rotations, b.angles)
	b.segments = ws.Segments(b.spec)
	b.contextIndex = ws.Index(b.contextRows)
	b.ownIndex = ws.Index(b.ownRows)
	b.all = ws.Index(nn.AppendRows(nil, engine.Span{Len: len(b.ids)}))
}

// keys returns the keys and values that a layer attends to, given those of the batch's tokens.
func (m *network) keys(b *batch, layer int, own engine.Tensor) engine.Tensor {
	if b.context == nil {
		return own
	}
	keys := b.context[layer]
	if !b.inPlace {
		keys = m.Tmp.Tensor(engine.Narrow, len(b.contextRows), own.Cols())
		m.Engine.GatherRows(keys, b.context[layer], b.contextIndex)
	}
	m.Engine.ScatterRows(keys, own, b.ownIndex)
	return keys
}
