package coordinator

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/internal/dial"
	"github.com/dptune/dpt/internal/fault"
)

// Replicas tell their leader whether they have loaded the job. A leader that is still loading hands
// over to one that has, and a replica that cannot load the job learns whether it is alone in that.

// ErrOnlyThisReplica reports that this replica cannot load a job that the others may run.
var ErrOnlyThisReplica = errors.New("the fault may be this machine's")

const (
	// verdictTimeout is how long a replica that cannot load the job waits for a leader.
	verdictTimeout = 10 * time.Second
	// verdictLinger lets the followers hear that a majority has failed before their leader exits.
	verdictLinger = 4 * superviseInterval
)

// loadReport tells whether this replica could lead the running job. It also can if none is running.
func (p *process) loadReport() *coordpb.LoadReport {
	r := &coordpb.LoadReport{Id: p.node.ID(), Term: p.node.Term()}
	if p.own != nil {
		r.State = coordpb.LoadState(p.own.state.Load())
		return r
	}

	p.node.View(func(m *fsm.Machine) {
		if m.Status() == fsm.Running {
			r.Job = m.JobID()
		}
	})
	j := p.queue.Loaded()
	_, blocked := p.status.Blocked.Load(r.Job) // The leader runs other jobs instead.
	if r.Job == "" || blocked || j != nil && j.ID == r.Job {
		r.State = coordpb.LoadState_LOAD_STATE_LOADED
	}
	return r
}

// shareLoading reports each change of the loading to the leader, until ctx is canceled. On the
// leader, it hands over a running job that another replica can continue sooner.
func (p *process) shareLoading(ctx context.Context) {
	var acknowledged *coordpb.LoadReport
	for !p.node.Alone() && sleep(ctx, superviseInterval) {
		r := p.loadReport()
		s := p.node.Status()
		switch {
		case !p.node.IsLeader():
			if !proto.Equal(r, acknowledged) && p.sendLoadReport(ctx, r) != nil {
				acknowledged = r
			}
		case r.State == coordpb.LoadState_LOAD_STATE_LOADING && s.Started && !s.Over:
			if id := p.server.RecordLoad(r).Loaded; id != "" {
				p.cfg.Logger.Info("handing over to a replica that has loaded the job", "replica", id)
				p.server.RecordLoad(&coordpb.LoadReport{Id: id}) // It is tried only once, in case it is down.
				p.node.HandOver(id, p.cfg.Logger)
			}
		}
	}
}

// sendLoadReport returns the leader's summary, or nil if there is no leader.
func (p *process) sendLoadReport(ctx context.Context, r *coordpb.LoadReport) (summary *coordpb.LoadSummary) {
	if p.node.IsLeader() {
		return p.server.RecordLoad(r)
	}
	p.callLeader(ctx, func(ctx context.Context, leader coordpb.ReplicasClient) (err error) {
		summary, err = leader.ReportLoad(ctx, r)
		return err
	})
	return summary
}

// blame returns the error of a replica that cannot load its standalone job. The job is at fault
// only if a majority of the replicas cannot load it either.
func (p *process) blame(ctx context.Context, err error) error {
	if p.node.Alone() || ctx.Err() != nil || fault.IsIO(err) {
		return err
	}

	p.own.state.Store(int32(coordpb.LoadState_LOAD_STATE_FAILED))
	p.cfg.Logger.Error("cannot load the job; asking whether the other replicas can", "reason", err)
	for unanswered := time.Duration(0); unanswered < verdictTimeout && sleep(ctx, superviseInterval); {
		switch summary := p.sendLoadReport(ctx, p.loadReport()); {
		case summary == nil:
			unanswered += superviseInterval
		case summary.MajorityFailed:
			if p.node.IsLeader() {
				sleep(ctx, verdictLinger)
			}
			return err
		case summary.Loaded != "":
			return fmt.Errorf("%w; replica %s has loaded the job, so %w", err, summary.Loaded, ErrOnlyThisReplica)
		}
	}
	return fmt.Errorf("%w; the other replicas do not answer, so %w", err, ErrOnlyThisReplica)
}

// callLeader makes a call to the leader, and reports whether it succeeded.
func (p *process) callLeader(ctx context.Context, call func(context.Context, coordpb.ReplicasClient) error) bool {
	_, addr := p.node.Leader()
	if addr == "" {
		return false
	}

	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	conn, err := p.cfg.dialReplica(addr)
	if err == nil {
		defer conn.Close()
		err = call(ctx, coordpb.NewReplicasClient(conn))
	}
	if err != nil {
		p.cfg.Logger.Debug("failed to report to the leader", "leader", addr, "reason", dial.Reason(err))
	}
	return err == nil
}

// sleep waits for d, and returns false if ctx is canceled first.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
