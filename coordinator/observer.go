package coordinator

import (
	"errors"
	"fmt"
	"slices"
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
	// JobStarted is called when a job starts or resumes, with the number of committed steps.
	JobStarted func(spec job.Spec, step ids.Step)
	// Step is called for each committed step.
	Step func(r fsm.StepRecord)
	// Evaluation is called for each committed evaluation.
	Evaluation func(e fsm.Evaluation)
	// GenerationStarted is called on the leader when a new group resumes after the given step.
	GenerationStarted func(g ids.Generation, workers int, after ids.Step)
	// Committed is called on the leader with the time from a step's proposal to its commit.
	Committed func(latency time.Duration)
}

// ReplicaState is a snapshot of a replica's status.
type ReplicaState struct {
	ID     string
	Leader string // The leader's ID, or empty if unknown.
	Leads  bool   // This replica is the leader.
	// Waiting is nil if the replica could lead the running job. Otherwise it reports that there is
	// no leader, or that the log is being replayed or the job loaded.
	Waiting error
	// Stalled is nil unless this replica leads and its event loop has stopped responding.
	Stalled error
	// Unapplied is the number of committed log entries that have not been applied.
	Unapplied uint64
	// Replicas lists all replicas, or is nil without replication. Only the leader knows their lag.
	Replicas []replica.Member

	Generation ids.Generation     // The most recent generation.
	Workers    int                // The size of that generation.
	Ready      int                // Workers that have loaded the model; valid on the leader.
	Jobs       map[fsm.Status]int // The number of jobs in each status.
	Blocked    int                // The queued and running jobs that are blocked; valid on the leader.

	// The remaining fields describe the current or most recent job.

	Job        string // The job's name, or empty if there is none.
	Step       ids.Step
	TotalSteps ids.Step
	Last       *fsm.StepRecord // The latest step, or nil.
	Evaluation *fsm.Evaluation // The latest evaluation, or nil.
	Best       *fsm.Best       // The best evaluation, or nil.
}

// maxStall is far longer than any event should take, even on a slow disk.
var maxStall = 30 * time.Second

var errElecting = errors.New("waiting for the replicas to elect a leader")

var errReplaying = errors.New("replaying the raft log")

func (p *process) state() ReplicaState {
	n := p.node
	s := ReplicaState{
		ID:        n.ID(),
		Leads:     n.IsLeader(),
		Unapplied: n.Unapplied(),
		Ready:     int(p.status.ReadyWorkers.Load()),
		Jobs:      map[fsm.Status]int{},
	}

	if at := p.status.Ticked.Load(); at != nil && time.Since(*at) > maxStall {
		s.Stalled = fmt.Errorf("the leader's event loop has been blocked for %v", time.Since(*at).Round(time.Second))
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
	case p.loadReport().State != coordpb.LoadState_LOAD_STATE_LOADED:
		s.Waiting = errors.New(p.status.Loading())
	}

	if !n.Alone() {
		s.Replicas, _ = n.Membership().Members() // Fails only when raft has stopped.
	}

	n.View(func(m *fsm.Machine) {
		generation, members := m.Generation()
		s.Generation = generation
		s.Workers = len(members)
		s.Step = m.Step()
		s.TotalSteps = m.TotalSteps()
		s.Best = m.Best()
		s.Job = m.Request().Name

		if recent := m.Recent(); len(recent) > 0 {
			last := recent[len(recent)-1]
			s.Last = &last
		}
		if all := m.Evaluations(); len(all) > 0 {
			last := all[len(all)-1]
			s.Evaluation = &last
		}

		s.Jobs[fsm.Waiting] = len(m.Queue())
		for _, e := range m.Ended() {
			s.Jobs[e.Status]++
		}

		unfinished := slices.Clone(m.Queue())
		if m.Status() == fsm.Running {
			s.Jobs[m.Status()]++
			unfinished = append(unfinished, m.Request())
		}
		for _, q := range unfinished {
			if _, blocked := p.status.Blocked.Load(q.ID); blocked {
				s.Blocked++
			}
		}
	})

	return s
}
