package worker

import (
	"context"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/allreduce/fixed"
)

// pairSum is an exactSum of at most two gradients of a whole model, whose accumulator is far larger than
// the CPU's caches. It keeps the gradients. A lone worker then sums and divides them in one pass, and never
// touches the accumulator but for its totals.
type pairSum struct {
	*exactSum
	pair     fixed.Pair
	releases []func() // These wait until the sum ends.
}

func (s *pairSum) add(c *contribution) error {
	if err := s.pair.Add(c.grad, s.limit); err != nil {
		return err
	}
	if len(s.pair.Terms) == 1 {
		s.totals().Reset()
	}
	return s.addTotals(c)
}

func (s *pairSum) release(c *contribution, pool *gradientPool) {
	s.releases = append(s.releases, func() { pool.put(c) })
}

func (s *pairSum) reduce(ctx context.Context, group *allreduce.Group) error {
	if group.Size() == 1 && len(s.pair.Terms) > 0 {
		return s.reducePart(ctx, group, 0, s.totals())
	}

	gradient := s.acc.Slice(0, s.size)
	for i, term := range s.pair.Terms {
		var err error
		if i == 0 {
			err = gradient.ResetAndAdd(term, s.limit)
		} else {
			err = gradient.Add(0, term, s.limit)
		}
		if err != nil {
			return err
		}
		s.stale = false
	}
	s.pair = fixed.Pair{}
	return s.exactSum.reduce(ctx, group)
}

func (s *pairSum) mean(grad []float32) (loss float64, tokens int64, err error) {
	if len(s.pair.Terms) == 0 {
		return s.exactSum.mean(grad)
	}

	loss, tokens, err = s.sumsOfTotals()
	if err == nil {
		s.pair.Quotients(grad, float64(tokens))
	}
	return loss, tokens, err
}

func (s *pairSum) wait() {
	for _, release := range s.releases {
		release()
	}
	s.releases = nil
}
