package nn

import (
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
)

// Network is an architecture loaded into an engine. Its methods run ops through the [Pass] of its
// [Loader], and allocate their results in Pass.Batch. Inputs have been validated.
//
// The result for an example must be bitwise independent of the other examples in the pass. Only
// inference may be preempted, so a network may keep the activations of a training pass in its own
// fields until the backward pass.
type Network interface {
	// Encode returns the final hidden states [len(in.IDs), Dim].
	Encode(in *Input) engine.Tensor
	// EncodeBackward backpropagates the gradient of Encode's result, and adds the gradient of the
	// prompt vectors to in.Prompt.DX, unless that is nil.
	EncodeBackward(in *Input, dout engine.Tensor)
	// Elems estimates the activation elements of a pair with a prompt of length c. Under a head,
	// the target is empty. It is safe for concurrent use.
	Elems(c int, p Pair, mode Mode) int
}

// Mode holds the properties of a pass that affect its memory use.
type Mode struct {
	Train  bool // a backward pass follows
	LoRA   bool
	Prefix bool
}

// PromptAccumulator is a Network that defers part of the prompt's backward pass until all passes of
// a call have run. Its methods are also called if the prompt is empty.
type PromptAccumulator interface {
	// BeginPrompt allocates additional accumulators in Pass.Call. It may also run the part of the
	// forward pass that all examples share.
	BeginPrompt(p *Prompt)
	// EndPrompt adds their contribution to the gradients. It is called only in training.
	EndPrompt(p *Prompt)
}

// Generator is a Network that computes the probabilities of target tokens.
type Generator interface {
	Network
	// Group classifies a pair with a prompt of length c. The pairs of a call run in ascending
	// order of their groups. With LoRA, all pairs must be in the same group. With a prefix, it is not
	// called.
	Group(c int, p Pair) int
	// Head returns the layer that projects final hidden states to logits.
	Head() *Linear
	// Forward returns the final hidden states [Σ label counts, Dim] that predict the labels of pairs,
	// whose sources are in. They may be in scratch memory, unless the head is trainable.
	Forward(in *Input, pairs []Pair) engine.Tensor
	// Backward is like EncodeBackward for the result of Forward.
	Backward(in *Input, dhidden engine.Tensor)

	// PlanSequence returns the needs of a query with a prompt of length c. It is safe for
	// concurrent use.
	PlanSequence(c int, q Query) SequencePlan
	// CacheElems returns the size of a Cache. It is safe for concurrent use.
	CacheElems(sourceRows, kvRows int) int
	NewCache(ws engine.Workspace, sourceRows, kvRows int) Cache
}

// SequencePlan describes the needs of a query in a [Session].
type SequencePlan struct {
	SourceRows, KVRows int // rows in each of the Cache's two pools, whose use is up to the network
	StepElems          int // activation elements of the largest step
	Group              int // like Generator.Group, for scoring
}

// Cache holds what a Generator keeps between the steps of sequences, in the rows that
// [Sequence.SourceRows] and [Sequence.KVRows] select.
type Cache interface {
	// Prefill processes the sources of new sequences.
	Prefill(in *Input, batch []*Sequence)
	// Score returns the final hidden states that predict the NextTargets of each sequence, and the row
	// for each of their tokens. Every row predicts a token. The batch is sorted by group.
	Score(batch []*Sequence) (hidden engine.Tensor, rows []int32)
	// Next returns the final hidden state for the next token of each beam of each sequence. It may
	// reorder the batch, and the rows follow the new order.
	Next(batch []*Sequence) engine.Tensor
	// Layers returns the Narrow keys and values of each layer.
	Layers() []engine.Tensor
	// BeamRows returns the rows of Layers that belong to one beam alone. The last one is that of
	// Sequence.Position.
	BeamRows(q *Sequence, beam int) engine.Span
}

// Prompt holds the soft prompts of a call and their gradient accumulators.
type Prompt struct {
	Length int           // total number of prompt vectors, c
	X      engine.Tensor // [c, Dim]; nil without a prompt
	// DX [micro-batches·c, Dim] accumulates the gradient of X for each micro-batch, and is nil if
	// none is needed. Examples must be added sequentially, so that a sum depends neither on other
	// micro-batches nor on pass boundaries.
	DX engine.Tensor

	MicroBatches int             // number of gradients to compute; 0 if no backward pass follows
	Prefix       *adapter.Prefix // the per-layer prompts of all sources, or nil
	// CommonPrefix holds tokens that all sources start with and continue. It is empty unless the model
	// is decoder-only.
	CommonPrefix []int32

	spans []engine.Span // prompt vectors of each source; nil if all sources share one prompt
}

// of returns the rows of the i-th source's prompt.
func (p *Prompt) of(i int) engine.Span {
	if p.spans == nil {
		return engine.Span{Len: p.Length}
	}
	return p.spans[i]
}

// Input is a ragged batch of sources, each preceded by its prompt.
type Input struct {
	Prompt *Prompt
	Train  bool          // whether a backward pass follows
	IDs    []int32       // token IDs, and ^i for row i of Prompt.X
	Spans  []engine.Span // rows of each example
	// Prefixes is nil, or holds the per-layer prompts of each example, for Pass.Segments. In training,
	// they are all the same.
	Prefixes []*adapter.Prefix
	// GradientIDs is like IDs, with ^i for row i of Prompt.DX. It is set only if Train is.
	GradientIDs []int32
	// AfterDecoder, if not nil, must be called between the backward passes of a decoder and an encoder.
	// It resets the scratch memory.
	AfterDecoder func()
}

// ReusingCache is a Cache whose new sequences copy rows that earlier ones computed.
type ReusingCache interface {
	// Invalidate prevents the reuse of all rows computed so far.
	Invalidate()
}
