package nn

import (
	"slices"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/engine"
)

// decode generates one token for each sequence. Whatever their searches, it downloads at most twice.
func (s *Session) decode(batch []*Sequence) {
	if len(batch) == 0 {
		return
	}

	p := &s.m.pass
	p.begin()
	p.Part("decoding")
	logits := s.m.logits(s.cache.Next(batch))
	candidates, logNorms := s.choose(batch, logits)

	var moves rowMoves
	for _, q := range batch {
		n := q.Beams()
		isNaN := func(row []engine.Candidate) bool { return row[0].Column < 0 }
		switch first := candidates[0][0].Column; {
		case slices.ContainsFunc(candidates[:n], isNaN):
			q.Err = fault.Numericf("logits of new token %d are NaN", q.Position)
		case q.search != nil:
			s.extend(q, candidates[:n], logNorms[:n], &moves)
		case slices.Contains(s.m.info.EOS, first):
			q.generated = true
		default:
			q.Output = append(q.Output, first)
			q.generated = len(q.Output) == q.Query.MaxNew
		}

		q.Position++
		candidates = candidates[n:]
		logNorms = logNorms[n:]
	}
	s.reorder(moves)
}

// choose returns the candidates of each row of logits, and for beam search its log-sum-exp.
func (s *Session) choose(batch []*Sequence, logits engine.Tensor) ([][]engine.Candidate, []float64) {
	p := &s.m.pass
	n := logits.Rows()
	rows := make([][]engine.Candidate, n)
	logNorms := make([]float64, n)
	if !slices.ContainsFunc(batch, func(q *Sequence) bool { return q.search != nil }) {
		columns := make([]int32, n)
		p.check(p.Engine.Argmax(columns, logits)) // Unlike Choose, it can divide a row among a GPU's blocks.
		for i, column := range columns {
			rows[i] = []engine.Candidate{{Column: column}}
		}
		return rows, logNorms
	}

	choices := make([]engine.Choice, 0, n)
	total := 0
	for _, q := range batch {
		for beam := range q.Beams() {
			c := engine.Choice{Best: 1}
			if q.search != nil {
				c = q.search.choice(&s.m.info, beam)
			}
			choices = append(choices, c)
			total += c.Candidates()
		}
	}

	var logNorm engine.Tensor
	if slices.ContainsFunc(batch, func(q *Sequence) bool { return q.Query.Beams() > 1 }) {
		logNorm = p.Batch.Tensor(engine.Wide, n, 1)
		losses := p.Batch.Tensor(engine.Wide, n, 1)
		p.Engine.CrossEntropyForward(losses, logNorm, logits, p.Batch.Index(make([]int32, n)))
	}

	all := make([]engine.Candidate, total)
	p.check(p.Engine.Choose(all, logits, choices))
	if logNorm != nil {
		p.check(p.Engine.Download(logNorms, logNorm))
	}

	for i, c := range choices {
		rows[i] = all[:c.Candidates()]
		all = all[c.Candidates():]
	}
	return rows, logNorms
}

// rowMoves lists rows to copy within a cache.
type rowMoves struct{ from, to []int32 }

// extend performs one step of sampling, beam search or constrained greedy decoding. It adds the moves with
// which each beam's rows in the cache become those of its parent.
func (s *Session) extend(q *Sequence, candidates [][]engine.Candidate, logNorms []float64, moves *rowMoves) {
	before := q.search.running
	parents := q.search.extend(&s.m.info, candidates, logNorms)
	q.generated = q.search.done
	if q.generated {
		q.Output = q.search.finished[0].ids
	} else if q.search.Beams == 1 {
		q.Output = q.search.running[0].ids
	}

	for beam, parent := range parents {
		from := s.cache.BeamRows(q, parent)
		to := s.cache.BeamRows(q, beam)
		stale := to.Len
		if beam < len(before) { // The rows are already equal up to the first token that differs.
			stale = q.Position - len(CommonPrefix(before[beam].ids, before[parent].ids))
		}
		moves.from = AppendRows(moves.from, engine.Span{Start: from.Start + from.Len - stale, Len: stale})
		moves.to = AppendRows(moves.to, engine.Span{Start: to.Start + to.Len - stale, Len: stale})
	}
}

// reorder copies rows within each layer of the cache. It reads all of them before it writes any.
func (s *Session) reorder(moves rowMoves) {
	if len(moves.from) == 0 {
		return
	}

	p := &s.m.pass
	from := p.Batch.Index(moves.from)
	to := p.Batch.Index(moves.to)
	for _, kv := range s.cache.Layers() {
		p.Poll()
		p.Tmp.Reset()
		moved := p.Tmp.Tensor(engine.Narrow, len(moves.from), kv.Cols())
		p.Engine.GatherRows(moved, kv, from)
		p.Engine.ScatterRows(kv, moved, to)
	}
}
