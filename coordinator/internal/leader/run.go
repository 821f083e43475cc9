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
	"github.com/dptune/dpt/coordinator/replica"
	"github.com/dptune/dpt/internal/injected"
)

// jobRun is the leader's unreplicated state for one job.
type jobRun struct {
	*term

	job          *job.Handle // Nil between jobs.
	jobID        string
	gen          *generation
	eval         *evaluation // The evaluation in progress, if any.
	disputes     audit.Disputes
	verification verification

	selection selection
	spares    map[*tracker.Worker]*spare
	timing    timing

	uploads      tracker.Uploads // The latest uploads of the state by any worker.
	replications tracker.Uploads // The latest transfers of the state from the leader to a quorum.

	plans       map[ids.Step]*job.StepPlan        // The prepared batches.
	planning    bool                              // A batch is being prepared.
	sets        map[job.SetName]*job.TokenizedSet // The prepared evaluation sets, or nil for those in progress.
	unavailable error                             // Why the job must be blocked, if it must.

	// holders maps a step and a micro-batch to the worker that caches its contribution.
	holders map[ids.Step]map[int]holder
	// assigned lists each worker's micro-batches for the uncommitted steps, across generations.
	assigned map[ids.Step]map[*tracker.Worker][]int

	rejections        []string                // Why the most recent workers were disconnected.
	incompatibleSince time.Time               // Zero unless too few workers are compatible.
	tie               *tie                    // Non-nil while waiting for a tie-breaker.
	lastGen           *generation             // The last generation that failed.
	lastGenError      error                   // Why lastGen failed.
	failures          []tracker.FailureReport // The failure reports from lastGen.

	started           bool          // A generation has run, so MinNodes workers suffice.
	expected          int           // The previous leader's group size, until the first new generation.
	forming           bool          // GenerationStarted has been proposed.
	notBefore         time.Time     // The earliest start of the next generation.
	failedGenerations int           // Generations ended since the last commit.
	reduceTimeouts    int           // Those among them whose all-reduce timed out.
	lastStep          time.Time     // When the previous step completed.
	lastReduce        time.Duration // The duration of that step's all-reduce and update.
	finishing         bool          // JobFinished has been proposed.
	failing           bool          // JobFailed has been proposed.
	warnedIdle        bool          // The warning about idle workers has been logged.
}

// newRun initializes a run from the log. j is nil for the idle period between jobs.
func newRun(t *term, j *job.Handle) *jobRun {
	r := &jobRun{
		term:     t,
		job:      j,
		plans:    map[ids.Step]*job.StepPlan{},
		sets:     map[job.SetName]*job.TokenizedSet{},
		holders:  map[ids.Step]map[int]holder{},
		assigned: map[ids.Step]map[*tracker.Worker][]int{},
		spares:   map[*tracker.Worker]*spare{},
		lastStep: time.Now(),
	}

	if j != nil {
		s := t.node.Status()
		r.jobID = s.JobID
		r.started = s.Generation > s.FirstGeneration
		r.expected = s.Workers
	}

	return r
}

// advance takes the job's next action: it finishes the job, forms a generation, evaluates or sends
// plans. It runs after every event.
func (jr *jobRun) advance() {
	if jr.gen != nil {
		jr.gen.commitOffer()
	}

	status := jr.node.Status()
	untunedDue := jr.job.Spec.UntunedTemplate != "" && status.Step == 0 && !status.HasUntuned
	evalDue := untunedDue || jr.job.EvalDue(status.Step) && !status.Evaluated
	full := jr.fullEvaluationDue(status)
	trained := status.Step == status.TotalSteps || status.Exhausted
	if trained && !evalDue && !full {
		if !jr.finishing && jr.inFlight == 0 {
			jr.finishing = true
			jr.propose(&proposal{entry: entry.JobFinished(status.Step < status.TotalSteps)})
		}
		return
	}

	// The group changes only at a committed step boundary.
	step := status.Step
	if full {
		step = status.Best.Step
	}

	reason := ""
	if g := jr.gen; g != nil && g.regroup && (g.planned == step || g.abandon) {
		reason = g.regroupReason
	} else if g != nil && full && g.planned != step {
		reason = "the workers load the best state to evaluate the whole split"
	}

	if reason != "" && jr.inFlight == 0 {
		jr.logger.Info("generation ended", "generation", jr.gen.number, "reason", reason)
		jr.emit("ended", nil, reason)
		jr.gen = nil
		if jr.eval != nil {
			jr.eval.requeue()
		}
	}

	if jr.gen == nil {
		jr.planOf(status.Step + 1)
		jr.formGeneration()
		return
	}

	if evalDue || full {
		if jr.gen.planned == step && !jr.gen.regroup {
			if jr.eval == nil {
				jr.eval = newEvaluation(jr, step, untunedDue, full)
			}
			if jr.eval != nil {
				jr.eval.evaluate()
			}
		}
		return
	}

	jr.gen.plan(status.Step, status.TotalSteps)
}

// fullEvaluationDue reports whether training has ended and the best state, which was chosen on a
// sample, remains to be evaluated on the whole split. Generations then start from that state.
func (jr *jobRun) fullEvaluationDue(s replica.Status) bool {
	ended := s.Step == s.TotalSteps || s.Exhausted
	return jr.job.Sampled && ended && s.Evaluated && !s.BestCompleted
}

// workerState returns the state from which a new generation starts.
func (jr *jobRun) workerState() (step ids.Step, inline []byte, blob ids.Blob) {
	s := jr.node.Status()
	if jr.fullEvaluationDue(s) {
		return s.Best.Step, s.Best.State, s.Best.Blob
	}
	return s.Step, s.State, s.Blob
}

// fail handles a failure that may be transient. It stops the replica for a standalone job, which
// can then be resumed. In queue mode it fails the job so that the others can run.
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

// failJob fails the job permanently and records the reason in the log.
func (jr *jobRun) failJob(at ids.Step, reason string) {
	if jr.failing {
		return
	}
	jr.failing = true
	jr.gen = nil
	s := jr.node.Status()
	at = min(max(at, s.Step), s.TotalSteps)
	reason = entry.TruncateReason(reason)
	jr.logger.Error("job failed permanently", "step", at, "reason", reason)
	jr.propose(&proposal{entry: entry.JobFailed(at, reason)})
}

func (jr *jobRun) requiredWorkers() int {
	if jr.started {
		return jr.cfg.MinNodes
	}
	return jr.cfg.Nodes
}

// statesAreBlobs reports whether the trainer state is too large to be sent inline.
func (jr *jobRun) statesAreBlobs() bool { return jr.job.Spec.NeedsBlobs(jr.cfg.InlineLimit) }

// onFailure handles a worker's failure report.
func (jr *jobRun) onFailure(w *tracker.Worker, f *coordpb.Failure) {
	if jr.onSpareFailure(w, f) {
		return
	}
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
	reports := jr.gen.steps[ids.Step(f.Step)]
	if f.Fatal && reports != nil && reports.reports[rank] == nil {
		jr.gen.onUpdateFailure(rank, ids.Step(f.Step), f.Report, f.Error)
		return
	}

	jr.recordFailure(w, jr.gen, f)
	jr.endGeneration(fmt.Errorf("%s at step %d: %s", w, f.Step, f.Error))
}

// recordFailure saves a member's report of why g failed, for assigning blame later.
func (jr *jobRun) recordFailure(w *tracker.Worker, g *generation, m *coordpb.Failure) {
	if m.Propagated || g.rank(w) < 0 || injected.Enabled(injected.SkipQuarantine) {
		return
	}

	report := tracker.FailureReport{Reporter: w, Reason: m.Error}
	for _, member := range g.ranks {
		if member.ID == m.PeerId {
			report.Peer = member
		}
	}

	if len(jr.failures) < 2*len(g.ranks) {
		jr.failures = append(jr.failures, report)
	}
}
