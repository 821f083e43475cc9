package coordinator

import (
	"errors"
	"fmt"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/job"
)

// Observer is a set of callbacks that report the activity of a replica. Any of them may be nil.
// They may be called concurrently and must not block.
type Observer struct {
	// Opened is called once the raft log is open. state is safe for concurrent use until Run
	// returns.
	Opened func(state func() ReplicaState)
	// JobStarted is called when the job starts or resumes, with the number of committed steps.
	JobStarted func(spec job.Spec, step ids.Step)
	// Step is called for each committed step.
	Step func(r fsm.StepRecord)
	// Evaluation is called for each committed evaluation.
	Evaluation func(e fsm.Evaluation)
	// GenerationStarted is called on the leader when a new group resumes after the given step.
	GenerationStarted func(g ids.Generation, workers int, after ids.Step)
	// Committed is called on the leader with the time from a step's proposal to its commit.
	Committed func(latency time.Duration)
	// Staying is called when Config.Stay keeps Run from returning, with what it would have returned.
	Staying func(*Result, error)
}

// ReplicaState is a snapshot of a replica's status.
type ReplicaState struct {
	ID     string
	Leader string // The leader's ID, or empty if unknown.
	Leads  bool   // This replica is the leader.
	// Waiting is nil if the replica could lead the job. Otherwise it reports that there is
	// no leader, that the replica is not a voter, or that the log is being replayed or the job loaded.
	Waiting error
	// Stalled is nil unless this replica leads and its event loop has stopped responding.
	Stalled error
	// Unapplied is the number of committed log entries that have not been applied.
	Unapplied uint64
	// Replicas lists all replicas, or is nil without replication. Only the leader knows their lag.
	Replicas []replica.Member

	Generation ids.Generation // The most recent generation.
	Workers    int            // The size of that generation.
	Ready      int            // Workers that have loaded the model; valid on the leader.

	// The remaining fields describe the job. They are zero until it has started.

	Status     Status
	Step       ids.Step
	TotalSteps ids.Step
	Last       *fsm.StepRecord // The latest step, or nil.
	Evaluation *fsm.Evaluation // The latest evaluation, or nil.
	Best       *fsm.Best       // The best evaluation, or nil.
}

// maxStall is far longer than any event should take, even on a slow disk.
var maxStall = 30 * time.Second

// stalled implements ReplicaState.Stalled.
func (p *process) stalled() error {
	if blocked := p.status.SinceTick.Elapsed(); blocked >= maxStall {
		return fmt.Errorf("the leader's event loop has been blocked for %v", blocked)
	}
	return nil
}

var errElecting = errors.New("waiting for the replicas to elect a leader")

var errReplaying = errors.New("replaying the raft log")

var errLearning = errors.New("copying the job's state; this replica is not a voter yet")

func (p *process) state() ReplicaState {
	n := p.node
	s := ReplicaState{
		ID:        n.ID(),
		Leads:     n.IsLeader(),
		Unapplied: n.Unapplied(),
		Ready:     int(p.status.ReadyWorkers.Load()),
		Stalled:   p.stalled(),
	}

	s.Leader, _ = n.Leader()
	why := n.Waiting()
	switch {
	case s.Leader == "" && why != "":
		s.Waiting = errors.New(why)
	case s.Leader == "":
		s.Waiting = errElecting
	case !n.Replayed():
		s.Waiting = errReplaying
	case !n.IsVoter(): // The job cannot spare another replica yet.
		s.Waiting = errLearning
	case p.status.StartFailure.Load() != nil: // Clients must reach the replica to learn the reason.
	case p.status.Recorded.Load(): // Serving the result needs no data.
	case p.loadReport().State != coordpb.LoadState_LOAD_STATE_LOADED:
		s.Waiting = errors.New(p.status.Loading())
	}

	if !n.Alone() {
		s.Replicas, _ = n.Membership().Members() // Fails only when raft has stopped.
	}

	switch {
	case p.status.StartFailure.Load() != nil:
		s.Status = Failed
	case p.status.Starting.Load():
		s.Status = Pending
	default:
		n.View(s.describeJob)
	}
	return s
}

func (s *ReplicaState) describeJob(m *fsm.Machine) {
	generation, members := m.Generation()
	s.Generation = generation
	s.Workers = len(members)
	s.Step = m.Step()
	s.TotalSteps = m.TotalSteps()
	s.Best = m.Best()
	s.Status = m.Status()

	if recent := m.Recent(); len(recent) > 0 {
		last := recent[len(recent)-1]
		s.Last = &last
	}
	if all := m.Evaluations(); len(all) > 0 {
		last := all[len(all)-1]
		s.Evaluation = &last
	}
}
