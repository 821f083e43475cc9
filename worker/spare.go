package worker

import (
	"context"
	"fmt"

	"github.com/dptune/dpt/allreduce"
	"github.com/dptune/dpt/coordinator/coordpb"
)

// A spare holds a committed trainer state but belongs to no group. It evaluates that state, and
// computes trials from which the leader learns its speed.

// joinGroup forms the generation's group. A spare has none.
func (g *generation) joinGroup(ctx context.Context) (*allreduce.Group, error) {
	if g.spare {
		<-ctx.Done()
		return nil, context.Cause(ctx)
	}

	ctx, cancel := context.WithTimeout(ctx, g.trainer.stepTimeout)
	defer cancel()
	return g.session.node.Join(ctx, g.trainer.jobID, g.number, g.rank, g.members, g.algorithm)
}

// trial computes the micro-batches of a plan and reports only the time that they took. It does not
// change the trainer state.
func (t *trainer) trial(ctx context.Context, io stepIO, p *coordpb.Plan) (*coordpb.Report, error) {
	if p.Step != t.state.Step+1 {
		return nil, fmt.Errorf("trial of step %d, want one of step %d", p.Step, t.state.Step+1)
	}
	kind, err := t.kindOf(io, p)
	if err != nil {
		return nil, err
	}
	defer kind.wait()

	r := &coordpb.Report{Generation: p.Generation, Step: p.Step, Trial: true}
	if err := t.computeShard(ctx, io, kind, p, r); err != nil {
		return nil, fmt.Errorf("trial of step %d: %w", p.Step, err)
	}
	return r, nil
}
