package coordinator

import (
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// maxTraces bounds the steps whose course a board keeps.
const maxTraces = 128

// trace puts the course of a step on the board that all ranks have reported.
func (c *controller) trace(t ids.Step, reports *stepReports) {
	if c.board == nil {
		return
	}
	p := &coordpb.StepTrace{
		Job: c.jobID, Step: int64(t), Generation: uint64(c.gen.number), Completed: time.Now().UnixNano(),
	}
	for r, s := range c.gen.ranks {
		w := &coordpb.WorkerTrace{
			Id:       s.id,
			Host:     s.host,
			Computed: reports.computedAt[r].UnixNano(),
			Reported: reports.reportedAt[r].UnixNano(),
		}
		// A worker may have computed its part already in a generation that was abandoned.
		w.Began = min(reports.beganAt[r].UnixNano(), w.Computed)
		for _, i := range reports.dealt[r] {
			w.Rows += int64(reports.costs[i])
		}
		p.Workers = append(p.Workers, w)
	}
	c.board.complete(p)
}

// complete puts up the course of a step. What a generation before has computed of the same steps
// goes: it was abandoned with them.
func (b *board) complete(p *coordpb.StepTrace) {
	b.mu.Lock()
	defer b.mu.Unlock()
	keep := len(b.traces)
	for keep > 0 && b.traces[keep-1].Job == p.Job && b.traces[keep-1].Step >= p.Step {
		keep--
	}
	b.traces = append(b.traces[max(0, keep+1-maxTraces):keep:keep], p)
}

// commit notes that the steps of a job up to one are committed now.
func (b *board) commit(job string, through int64) {
	if b == nil {
		return
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	for i := len(b.traces) - 1; i >= 0 && b.traces[i].Committed == 0 && b.traces[i].Job == job; i-- {
		if b.traces[i].Step <= through {
			p := proto.CloneOf(b.traces[i]) // readers may have the old one
			p.Committed = time.Now().UnixNano()
			b.traces[i] = p
		}
	}
}

// Trace implements coordpb.JobsServer.
func (f *service) Trace(ctx context.Context, m *coordpb.TraceSteps) (*coordpb.StepTraces, error) {
	if err := f.refuseUnlessLeader(ctx, false); err != nil {
		return nil, err
	}
	f.board.mu.Lock()
	defer f.board.mu.Unlock()
	all := f.board.traces
	if m.Limit > 0 {
		all = all[max(0, len(all)-int(m.Limit)):]
	}
	return &coordpb.StepTraces{Steps: slices.Clone(all)}, nil
}
