package t5

import (
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/dptune/dpt/model/engine"
)

// scoredTokens is the number of target tokens that a sequence scores per step, unless one target is
// longer.
const scoredTokens = 64

// Sequence is the state of a query in a [Session]. Its first step encodes the source. The following
// steps score a few targets each, and then generate one token each.
type Sequence struct {
	Reply       // Losses and Output only grow. Beam search sets Output in its last step.
	Err   error // Err ends the sequence without affecting others.

	query  Query
	prompt []float32
	// more, if set, is called once after the targets are scored and returns additional ones.
	more func() [][]int32

	absorbed    bool // whether scoring uses absorption
	absorbSteps int  // see planner.absorbSteps
	stepElems   int

	// enc and kv are the sequence's rows in the session's caches. kv has MaxNew self-attention rows
	// per beam, followed by the cross-attention rows if absorption ends before MaxNew.
	enc, kv engine.Span

	started, encoded, generated bool
	position                    int          // number of decoding steps so far
	search                      *searchState // nil for greedy decoding
}

// newSequence plans a valid query, given the options that apply without LoRA.
func newSequence(cfg Config, opt Options, prompt []float32, q Query) *Sequence {
	opt.NoAbsorption = opt.NoAbsorption || q.LoRA != nil
	plan, c := planner{cfg: cfg, opt: opt}, len(prompt)/cfg.DModel
	if q.Head != nil {
		q.Targets, q.MaxNew = nil, 0
	}
	s := &Sequence{query: q, prompt: prompt, absorbSteps: plan.absorbSteps(), generated: q.MaxNew == 0}
	s.enc.Len, s.kv.Len = c+len(q.Source), q.beams()*q.MaxNew
	if q.MaxNew > s.absorbSteps {
		s.kv.Len += s.enc.Len
	}
	longest, total := 0, 0
	for _, t := range q.Targets {
		longest, total = max(longest, len(t)), total+len(t)
	}
	s.absorbed = longest > 0 && plan.absorbs(s.enc.Len, longest)
	scored := Pair{Source: q.Source, Target: make([]int32, max(longest, min(total, scoredTokens)))}
	s.stepElems = max(plan.pairElems(c, scored, false), plan.decodingElems(q))
	if q.Search != nil {
		s.search = &searchState{
			Search: q.Search, limit: q.MaxNew, running: make([]hypothesis, 1),
			random: rand.New(rand.NewPCG(q.Search.Seed, 0)),
		}
	}
	return s
}

// Started reports whether the sequence holds rows in a session's caches.
func (s *Sequence) Started() bool { return s.started }

// Done reports whether the sequence has finished or failed.
func (s *Sequence) Done() bool { return s.Err != nil || s.encoded && !s.scoring() && s.generated }

func (s *Sequence) scoring() bool { return len(s.Losses) < len(s.query.Targets) }

// DecoderCost is the approximate cost of a decoder token relative to an encoder token.
const DecoderCost = 4

// Cost estimates the duration of the next step, in encoder tokens.
func (s *Sequence) Cost() int {
	switch {
	case !s.encoded:
		return s.enc.Len
	case s.scoring():
		_, tokens := s.nextTargets()
		return DecoderCost * tokens
	case s.search != nil:
		return 2 * DecoderCost * s.search.Beams // Logits are processed on the host.
	}
	return DecoderCost
}

// StepElems estimates the activation elements of the sequence's largest step.
func (s *Sequence) StepElems() int { return s.stepElems }

// elems is StepElems plus the size of the sequence's cache rows.
func (s *Sequence) elems(cfg Config) int { return s.stepElems + cfg.cacheElems(s.enc.Len, s.kv.Len) }

// nextTargets returns the targets of the next scoring step and their total length.
func (s *Sequence) nextTargets() (targets [][]int32, tokens int) {
	targets = s.query.Targets[len(s.Losses):]
	for i, t := range targets {
		if i > 0 && tokens+len(t) > scoredTokens {
			return targets[:i], tokens
		}
		tokens += len(t)
	}
	return targets, tokens
}

// hypotheses returns the partial outputs that the next decoding step extends.
func (s *Sequence) hypotheses() []hypothesis {
	if s.search != nil {
		return s.search.running
	}
	return []hypothesis{{ids: s.Output}}
}

// selfRows returns a beam's self-attention cache rows, including that of the current position.
func (s *Sequence) selfRows(beam int) engine.Span {
	return engine.Span{Start: s.kv.Start + beam*s.query.MaxNew, Len: s.position + 1}
}

func (s *Sequence) crossRows() engine.Span {
	return engine.Span{Start: s.kv.Start + s.kv.Len - s.enc.Len, Len: s.enc.Len}
}

// NaNError reports NaN logits during generation.
type NaNError struct {
	Source int // index in Generate's sources, Evaluate's pairs or Infer's queries
	Token  int // index of the token, from 0
}

func (e *NaNError) Error() string {
	return fmt.Sprintf("source %d: logits of new token %d are NaN", e.Source, e.Token)
}

// partition splits sequences by a predicate, preserving their order.
func partition(all []*Sequence, f func(*Sequence) bool) (yes, no []*Sequence) {
	not := func(s *Sequence) bool { return !f(s) }
	return slices.DeleteFunc(slices.Clone(all), not), slices.DeleteFunc(slices.Clone(all), f)
}
