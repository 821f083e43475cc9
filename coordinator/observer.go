package coordinator

import (
	"errors"
	"time"

	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/replica"
)

// Observer is a set of callbacks that report the activity of a replica. Any of them may be nil.
// They may be called concurrently and must not block.
type Observer struct {
	// Opened is called once the raft log is open. state is safe for concurrent use until Run returns.
	Opened func(state func() ReplicaState)
	// JobStarted is called when a job starts or resumes, with the number of committed steps.
	JobStarted func(spec job.Spec, step ids.Step)
	// Step is called for each committed step. tokensPerSecond counts source and target tokens.
	Step func(r fsm.StepRecord, tokensPerSecond float64)
	// Evaluation is called for each committed evaluation.
	Evaluation func(e fsm.Evaluation)
	// GenerationStarted is called on the leader when a new ring resumes after the given step.
	GenerationStarted func(g ids.Generation, workers int, after ids.Step)
	// Committed is called on the leader with the time from a step's proposal to its commit.
	Committed func(latency time.Duration)
}

// ReplicaState is what a replica knows at one moment.
type ReplicaState struct {
	ID     string
	Leader string // the id of the replica that leads; "" if unknown
	Leads  bool   // this one does
	// Waiting is why this replica is not ready: it knows no leader, or has not yet applied what its
	// log held when it started. nil if it is ready.
	Waiting error
	// Unapplied is how many committed entries of the log this replica has yet to apply.
	Unapplied uint64
	// Replicas are all of them, with the lag of each where this one leads; nil where it is alone.
	Replicas []replica.Member

	Generation ids.Generation     // the last one
	Workers    int                // of that generation
	Ready      int                // workers that can take part; valid where this replica leads
	Jobs       map[fsm.Status]int // that the log remembers, by status

	// What follows is of the current job, or of the last one that was.

	Job        string // its name, or its id if it has none; "" without a job
	Step       ids.Step
	TotalSteps ids.Step
	Last       *fsm.StepRecord // of Step; nil before the first
	Evaluation *fsm.Evaluation // the last one; nil before the first
	Best       *fsm.Best       // nil before the first evaluation
}

var errNoLeader = errors.New("waiting for the replicas to elect a leader")

var errReplaying = errors.New("applying the log that this replica had when it started")

// state returns the replica's state of now.
func (p *process) state() ReplicaState {
	n := p.node
	s := ReplicaState{
		ID:        n.ID(),
		Leads:     n.IsLeader(),
		Unapplied: n.Unapplied(),
		Ready:     int(p.status.ReadyWorkers.Load()),
		Jobs:      map[fsm.Status]int{},
	}
	s.Leader, _ = n.Leader()
	switch why := n.Waiting(); {
	case s.Leader == "" && why != "":
		s.Waiting = errors.New(why)
	case s.Leader == "":
		s.Waiting = errNoLeader
	case !n.Replayed():
		s.Waiting = errReplaying
	}
	if !n.Alone() {
		s.Replicas, _ = n.Members() // fails only when raft has stopped
	}
	n.View(func(m *fsm.Machine) {
		generation, members := m.Generation()
		s.Generation, s.Workers = generation, len(members)
		s.Step, s.TotalSteps, s.Best = m.Step(), m.TotalSteps(), m.Best()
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
		if m.Status() == fsm.Running {
			s.Jobs[m.Status()]++
		}
	})
	return s
}
