package coordinator

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/model/prompt"
)

const (
	// evalChunkSize is how many examples a chunk has. A worker decodes all chunks together that it
	// holds.
	evalChunkSize = 16
	// A worker holds as many chunks as it has answered in evalHold, and at least evalAhead, so that
	// it need not wait for the next.
	evalHold     = 500 * time.Millisecond
	evalAhead    = 2
	mostEvalHeld = 32
)

// evaluation is the evaluation of one committed state, under way. Chunks are dealt as workers come
// free; a chunk's outputs do not depend on who computes it, so an ended generation loses only the
// chunks that it had not returned.
type evaluation struct {
	step    ids.Step
	started time.Time
	chunks  []evalChunk
	queue   []int             // chunks to deal, once for each answer that is wanted and not asked for
	outputs []*coordpb.Output // by example; nil until its chunk is decided
	missing int               // chunks that are not decided

	returned int           // answers
	took     time.Duration // from dealing to returning, of all answers
	answered map[*session]int
}

// evalChunk is a few examples, which one worker computes, or more if they are audited, late or
// disputed.
type evalChunk struct {
	wanted  int           // answers that have to agree
	holders []chunkHolder // who computes it now
	claims  claims        // who has answered what
	outputs map[claim][]*coordpb.Output
	decided bool
}

type chunkHolder struct {
	*session
	since time.Time
}

// isOpenTo reports whether a worker can be asked for the chunk.
func (h *evalChunk) isOpenTo(s *session) bool {
	return !h.claims.has(s) && h.holder(s) < 0
}

// holder is the worker's place among the holders; -1 if it has none.
func (h *evalChunk) holder(s *session) int {
	return slices.IndexFunc(h.holders, func(o chunkHolder) bool { return o.session == s })
}

// newEvaluation is the evaluation after a step, of which two workers compute the audited chunks.
func newEvaluation(step ids.Step, examples int, audited func(chunk int) bool) *evaluation {
	n := (examples + evalChunkSize - 1) / evalChunkSize
	e := &evaluation{
		step:     step,
		started:  time.Now(),
		chunks:   make([]evalChunk, n),
		outputs:  make([]*coordpb.Output, examples),
		missing:  n,
		answered: map[*session]int{},
	}
	for i := range e.chunks {
		e.chunks[i].wanted = 1
		if audited(i) {
			e.chunks[i].wanted = 2
		}
	}
	e.requeue()
	return e
}

// requeue takes back what workers have been asked for and have not returned.
func (e *evaluation) requeue() {
	e.queue = nil
	for i := range e.chunks {
		h := &e.chunks[i]
		h.holders = nil
		for range max(1, h.wanted-len(h.claims.who)) {
			if !h.decided {
				e.queue = append(e.queue, i)
			}
		}
	}
}

// bounds are the examples [from, to) of a chunk.
func (e *evaluation) bounds(chunk int) (from, to int) {
	return chunk * evalChunkSize, min((chunk+1)*evalChunkSize, len(e.outputs))
}

// done is of how many examples the outputs are there. The last chunk may have fewer than the
// others.
func (e *evaluation) done() int { return len(e.outputs) - min(e.missing*evalChunkSize, len(e.outputs)) }

// evaluate deals chunks of the evaluation due after step to workers that have room.
func (c *controller) evaluate(step ids.Step) {
	if c.eval == nil {
		c.eval = newEvaluation(step, len(c.job.Eval), func(chunk int) bool {
			return isAudited(c.job.Spec.Seed, step, -1-chunk, c.cfg.Audit)
		})
	}
	e := c.eval
	held := map[*session]int{}
	for i := range e.chunks {
		for _, h := range e.chunks[i].holders {
			held[h.session]++
		}
	}
	for round := range mostEvalHeld {
		for _, s := range c.gen.ranks {
			if held[s] > round || held[s] >= e.mostHeld(s) {
				continue
			}
			at := slices.IndexFunc(e.queue, func(chunk int) bool { return e.chunks[chunk].isOpenTo(s) })
			if at < 0 {
				continue
			}
			held[s]++
			chunk := e.queue[at]
			e.queue = slices.Delete(e.queue, at, at+1)
			c.sendChunk(s, chunk)
		}
	}
	c.dealLateChunks(held)
	c.settleOpenChunks()
}

// mostHeld is how many chunks a worker can hold.
func (e *evaluation) mostHeld(s *session) int {
	perHold := float64(e.answered[s]) * float64(evalHold) / float64(time.Since(e.started)+1)
	return int(min(max(perHold, evalAhead), mostEvalHeld))
}

// dealLateChunks gives chunks that take far longer than others did to workers that have nothing to
// do. The first answers count; they are all the same.
func (c *controller) dealLateChunks(held map[*session]int) {
	e := c.eval
	if e.returned == 0 {
		return
	}
	allowed := stragglerGrace + stragglerFactor*e.took/time.Duration(e.returned)
	for i := range e.chunks {
		h := &e.chunks[i]
		if len(h.holders) == 0 || time.Since(h.holders[len(h.holders)-1].since) < allowed {
			continue
		}
		for _, s := range c.gen.ranks {
			if held[s] == 0 && h.isOpenTo(s) {
				held[s]++
				c.logger.Warn("evaluation chunk is late; another worker computes it too",
					"chunk", i, "late", h.holders[0].id, "worker", s.id)
				c.sendChunk(s, i)
				break
			}
		}
	}
}

// sendChunk asks a worker for a chunk.
func (c *controller) sendChunk(s *session, chunk int) {
	h := &c.eval.chunks[chunk]
	h.holders = append(h.holders, chunkHolder{s, time.Now()})
	from, to := c.eval.bounds(chunk)
	s.send(evaluateMessage(&coordpb.Evaluate{
		Generation:   uint64(c.gen.number),
		Step:         int64(c.eval.step),
		Chunk:        int32(chunk),
		MaxNewTokens: int32(c.job.Spec.MaxTargetLength),
		Examples:     c.job.EvalExamples(from, to),
	}))
}

// onEvaluation files a worker's answer for a chunk.
func (c *controller) onEvaluation(s *session, r *coordpb.EvaluationReport) {
	e := c.eval
	if !c.isCurrent(r.Generation) || e == nil || ids.Step(r.Step) != e.step {
		return
	}
	chunk := int(r.Chunk)
	if chunk < 0 || chunk >= len(e.chunks) || e.chunks[chunk].holder(s) < 0 {
		s.close(codes.InvalidArgument, "%s returns evaluation chunk %d of step %d, which it does not hold",
			s, chunk, r.Step)
		return
	}
	h := &e.chunks[chunk]
	at := h.holder(s)
	since := h.holders[at].since
	h.holders = slices.Delete(h.holders, at, at+1)
	from, to := e.bounds(chunk)
	if err := c.checkOutputs(c.job.EvalExamples(from, to), r.Outputs); err != nil {
		c.expel(s, "%s returns evaluation chunk %d of step %d with %v", s, chunk, r.Step, err)
		return
	}
	e.took += time.Since(since)
	e.returned++
	e.answered[s]++
	answer := claim{digest: outputsDigest(r.Outputs)}
	h.claims.add(s, answer)
	if h.decided { // others were faster
		if right, sure := h.claims.verdict(); sure {
			c.expelLiars(c.describeChunk(chunk), &h.claims, right)
		}
		return
	}
	if h.outputs == nil {
		h.outputs = map[claim][]*coordpb.Output{}
	}
	h.outputs[answer] = r.Outputs
	c.settleChunk(chunk)
}

// proposeEvaluation scores the outputs and proposes the evaluation.
func (c *controller) proposeEvaluation(e *evaluation) {
	texts := make([]string, len(e.outputs))
	var loss float64
	var tokens int64
	for i, o := range e.outputs {
		texts[i] = c.job.Tokenizer.Decode(o.Tokens)
		loss += o.LossSum
		tokens += o.LossTokens
	}
	if tokens > 0 {
		loss /= float64(tokens)
	}
	split := c.job.Spec.EvalSplit
	metrics, score, err := c.job.Score(texts)
	if err != nil {
		c.failJob(e.step, fmt.Sprintf("evaluate step %d on %s: %v", e.step, split, err))
		return
	}
	data, err := json.Marshal(metrics)
	if err != nil {
		c.fail("evaluate step %d on %s: %w", e.step, split, err)
		return
	}
	entry := fsm.Evaluation{
		Step:     e.step,
		Split:    split,
		Loss:     loss,
		Metrics:  data,
		Score:    score,
		Examples: int64(len(e.outputs)),
		Seconds:  time.Since(e.started).Seconds(),
	}
	if c.job.Spec.Prompt().Probed() {
		if entry.Probe, err = c.probe(); err != nil {
			c.fail("evaluate step %d on %s: %w", e.step, split, err)
			return
		}
	}
	c.propose(&applied{entry: evaluationCommitted(entry)})
}

// probe looks at the rank of the committed state, which is the evaluated one: no step is under way
// past it.
func (c *controller) probe() ([]byte, error) {
	s := c.node.Status()
	params, err := c.blobs.Params(s.State, s.Blob, c.job.Spec.Parameters)
	if err != nil {
		return nil, err
	}
	p, err := prompt.ProbeOf(c.job.Spec.Prompt(), params)
	if err != nil {
		return nil, err
	}
	return json.Marshal(p)
}
