package coordinator

import (
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/internal/injected"
)

// What becomes of the answers to an evaluation: a chunk is decided by its first answer, or where it
// is audited by two that agree.

// checkOutputs refuses outputs that no model can give for the examples: they would spoil the score,
// or be none.
func (c *controller) checkOutputs(examples []*coordpb.Example, outputs []*coordpb.Output) error {
	if len(outputs) != len(examples) {
		return fmt.Errorf("%d outputs, want %d", len(outputs), len(examples))
	}
	for i, o := range outputs {
		target := int64(len(examples[i].Target))
		most := float64(max(1, target)) * math.MaxFloat32 // so that no sum of them overflows
		switch {
		case len(o.Tokens) > c.job.Spec.MaxTargetLength:
			return fmt.Errorf("an output of %d tokens, want at most %d", len(o.Tokens), c.job.Spec.MaxTargetLength)
		case o.LossTokens != target:
			return fmt.Errorf("a loss over %d tokens, want %d", o.LossTokens, target)
		case !(math.Abs(o.LossSum) <= most): // nor if it is no number
			return fmt.Errorf("a loss of %v, want a finite float32 for each token", o.LossSum)
		}
		for _, id := range o.Tokens {
			if id < 0 || int(id) >= c.job.Vocabulary() {
				return fmt.Errorf("the token id %d, want 0 to %d", id, c.job.Vocabulary()-1)
			}
		}
	}
	return nil
}

// outputsDigest identifies outputs by their bits.
func outputsDigest(outputs []*coordpb.Output) ids.Digest {
	h := sha256.New()
	var b []byte
	for _, o := range outputs {
		b = binary.LittleEndian.AppendUint64(b[:0], uint64(len(o.Tokens)))
		for _, id := range o.Tokens {
			b = binary.LittleEndian.AppendUint32(b, uint32(id))
		}
		b = binary.LittleEndian.AppendUint64(b, math.Float64bits(o.LossSum))
		b = binary.LittleEndian.AppendUint64(b, uint64(o.LossTokens))
		h.Write(b)
	}
	return ids.Digest(h.Sum(nil))
}

// settleChunk decides a chunk if its answers allow it, and otherwise has another worker asked.
func (c *controller) settleChunk(chunk int) {
	e, h := c.eval, &c.eval.chunks[chunk]
	right, decided := h.claims.verdict()
	switch {
	case decided:
	case len(h.claims.who) >= h.wanted && h.claims.unanimous(), injected.Enabled(injected.SkipEvaluationAudit):
		right = h.claims.by[h.claims.who[0]]
	case len(h.holders) == 0 && !slices.Contains(e.queue, chunk):
		e.queue = append(e.queue, chunk)
		return
	default:
		return // more answers come
	}
	c.acceptChunk(chunk, right)
}

// settleOpenChunks settles the chunks that lack an answer which no worker is left to give. One
// answer alone is taken. If there are several, which differ, nobody can say who is right.
func (c *controller) settleOpenChunks() {
	for _, chunk := range slices.Clone(c.eval.queue) {
		h := &c.eval.chunks[chunk]
		if len(h.claims.who) == 0 || len(h.holders) > 0 || slices.ContainsFunc(c.available(), h.isOpenTo) {
			continue
		}
		if !h.claims.unanimous() {
			if c.awaitDecider(h.claims.who, errors.New(c.describeChunk(chunk)), c.settleOpenChunks) {
				return
			}
			c.fail("%s; nobody is left to decide who is right", c.describeChunk(chunk))
			return
		}
		c.eval.queue = slices.DeleteFunc(c.eval.queue, func(o int) bool { return o == chunk })
		c.acceptChunk(chunk, h.claims.by[h.claims.who[0]])
		if c.eval == nil || c.gen == nil {
			return
		}
	}
}

// acceptChunk takes a chunk's outputs, expels who has claimed others, and proposes the evaluation
// with the last chunk.
func (c *controller) acceptChunk(chunk int, right claim) {
	e, h := c.eval, &c.eval.chunks[chunk]
	from, to := e.bounds(chunk)
	copy(e.outputs[from:to], h.outputs[right])
	h.decided, h.outputs = true, nil
	e.queue = slices.DeleteFunc(e.queue, func(o int) bool { return o == chunk })
	e.missing--
	c.expelLiars(c.describeChunk(chunk), &h.claims, right)
	if e.missing == 0 {
		c.proposeEvaluation(e)
	}
}

func (c *controller) describeChunk(chunk int) string {
	return fmt.Sprintf("evaluation chunk %d after step %d: %s", chunk, c.eval.step, &c.eval.chunks[chunk].claims)
}
