package leader

import (
	"fmt"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/audit"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/injected"
)

// run is what a leader knows of one job beside the log. Each job, and each leader, has its own.
type jobRun struct {
	*term

	job   *job.Job // nil while none of the queue's runs
	jobID string
	gen   *generation // nil while there is none
	eval  *evaluation // under way; survives a generation
	// disputes are open, in the order in which they were found.
	disputes audit.Disputes
	// holders maps a step and a micro-batch to a worker that has its contribution, or will.
	holders map[ids.Step]map[int]holder
	// dealt holds the micro-batches that workers were asked for in all generations, by the step,
	// until that is committed.
	assigned map[ids.Step]map[*tracker.Worker][]int

	incompatibleSince time.Time               // since when too few workers fit the job; zero if enough do
	tie               *tie                    // nil while the workers can settle what they contradict each other about
	lastGen           *generation             // the last one that was ended by a failure
	failures          []tracker.FailureReport // about it

	started           bool          // a generation has run, so MinNodes is enough
	expected          int           // workers of the last generation of the leader before; 0 once one has run here
	forming           bool          // a GenerationStarted is proposed
	notBefore         time.Time     // no new generation before
	failedGenerations int           // generations since the last committed step
	lastStep          time.Time     // when the step before was complete
	lastReduce        time.Duration // from when all had computed that step until the first reported it
	finishing         bool          // a JobFinished is proposed
	failing           bool          // a JobFailed is proposed
}

// newRun takes over how far the log's job has come. Without a job it is a run of none.
func newRun(t *term, j *job.Job) *jobRun {
	r := &jobRun{
		term:     t,
		job:      j,
		holders:  map[ids.Step]map[int]holder{},
		assigned: map[ids.Step]map[*tracker.Worker][]int{},
		lastStep: time.Now(),
	}
	if j != nil {
		s := t.node.Status()
		r.jobID = s.JobID
		r.started, r.expected = s.Generation > s.FirstGeneration, s.Workers
	}
	return r
}

// advance does whatever the state now allows. It is called after every Event.
func (jr *jobRun) advance() {
	if jr.gen != nil {
		jr.gen.commitOffer()
	}
	s := jr.node.Status()
	evalDue := jr.job.EvalDue(s.Step) && !s.Evaluated
	if (s.Step == s.TotalSteps || s.Exhausted) && !evalDue {
		if !jr.finishing && jr.inFlight == 0 {
			jr.finishing = true
			jr.propose(&proposal{entry: entry.JobFinished(s.Step < s.TotalSteps)})
		}
		return
	}

	// A worker that waits to join does so between two steps that the log holds.
	if jr.gen != nil && jr.gen.regroup && jr.gen.planned == s.Step && jr.inFlight == 0 {
		const reason = "a worker joins, or is back"
		jr.logger.Info("generation ended", "generation", jr.gen.number, "reason", reason)
		jr.emit("ended", nil, reason)
		jr.gen = nil
		if jr.eval != nil {
			jr.eval.requeue()
		}
	}
	if jr.gen == nil {
		jr.formGeneration()
		return
	}

	if evalDue {
		if jr.gen.planned == s.Step && !jr.gen.regroup {
			if jr.eval == nil {
				jr.eval = newEvaluation(jr, s.Step)
			}
			jr.eval.evaluate()
		}
		return
	}
	jr.gen.plan(s.Step, s.TotalSteps)
}

// fail ends this leader'w work for a reason that another start may not meet. Where jobs come by the
// queue, it fails the job: the other jobs must not suffer for this one.
func (jr *jobRun) fail(format string, args ...any) {
	err := fmt.Errorf(format, args...)
	if jr.cfg.Queue && jr.job != nil {
		jr.failJob(0, err.Error())
		return
	}
	if jr.failed == nil {
		jr.failed = err
	}
}

// failJob ends the job for good: its data fails on every machine. The log takes the reason, so that
// nobody has to find it out again.
func (jr *jobRun) failJob(at ids.Step, reason string) {
	if jr.failing {
		return
	}
	jr.failing, jr.gen = true, nil
	s := jr.node.Status()
	at = min(max(at, s.Step), s.TotalSteps)
	reason = entry.TruncateReason(reason)
	jr.logger.Error("the job cannot go on", "step", at, "reason", reason)
	jr.propose(&proposal{entry: entry.JobFailed(at, reason)})
}

// requiredWorkers is how many workers the next generation needs.
func (jr *jobRun) requiredWorkers() int {
	if jr.started {
		return jr.cfg.MinNodes
	}
	return jr.cfg.Nodes
}

// isCommitStep reports whether step t commits itself and those before it.
func (jr *jobRun) isCommitStep(t ids.Step) bool {
	return int64(t)%jr.commitInterval() == 0 || int64(t) >= jr.job.Spec.Steps || jr.job.EvalDue(t)
}

// commitInterval is how many steps lie between commits.
func (jr *jobRun) commitInterval() int64 {
	return jr.job.Spec.CommitInterval(jr.cfg.CommitEvery, jr.cfg.InlineLimit)
}

// statesAreBlobs reports whether the job'w trainer states are too large for entries and messages.
func (jr *jobRun) statesAreBlobs() bool { return jr.job.Spec.NeedsBlobs(jr.cfg.InlineLimit) }

// onFailure takes a worker'w word that it cannot do its part.
func (jr *jobRun) onFailure(w *tracker.Worker, f *coordpb.Failure) {
	if f.Fatal && f.MicroBatch > 0 {
		jr.onMicroBatchFailure(w, f)
		return
	}
	if !jr.isCurrent(f.Generation) || jr.gen.rank(w) < 0 {
		if g := jr.lastGen; jr.gen == nil && g != nil && uint64(g.number) == f.Generation {
			jr.recordFailure(w, g, f)
		}
		return
	}
	rank := jr.gen.rank(w)
	if reports := jr.gen.steps[ids.Step(f.Step)]; f.Fatal && reports != nil && reports.reports[rank] == nil {
		// It could not apply the step. If the others cannot either, the job ends; else it is this
		// machine.
		reports.applyErrors[rank] = f.Error
		jr.gen.addReport(ids.Step(f.Step), reports, rank, &coordpb.Report{})
		return
	}
	jr.recordFailure(w, jr.gen, f)
	jr.endGeneration(fmt.Errorf("%s at step %d: %s", w, f.Step, f.Error))
}

// recordFailure notes reason a worker'w part in the present generation, or in the one that has just ended,
// has failed. Only a ring'w members know.
func (jr *jobRun) recordFailure(w *tracker.Worker, g *generation, m *coordpb.Failure) {
	if m.Propagated || g.rank(w) < 0 || injected.Enabled(injected.SkipQuarantine) {
		return
	}
	k := tracker.FailureReport{Reporter: w, Reason: m.Error}
	for _, o := range g.ranks {
		if o.ID == m.PeerId {
			k.Peer = o
		}
	}
	if len(jr.failures) < 2*len(g.ranks) {
		jr.failures = append(jr.failures, k)
	}
}
