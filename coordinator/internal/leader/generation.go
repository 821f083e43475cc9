package leader

import (
	"fmt"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// generation is a group with fixed membership, and the steps that it has in flight.
type generation struct {
	*term
	run *jobRun

	number       ids.Generation
	ranks        []*tracker.Worker
	state        ids.Digest // The state after the last completed step, or zero before the first.
	rankOf       map[*tracker.Worker]int
	planned      ids.Step // The last step whose plan was sent.
	steps        map[ids.Step]*stepReports
	pending      []*fsmpb.StepCommitted // Completed steps that the next commit will include.
	computed     []*coordpb.JobStep     // Recently completed steps, if commits are rare. Only for display.
	offer        *fsmpb.StepCommitted   // A completed step whose blob is being replicated.
	free         []time.Time            // When each rank last became idle.
	madeProgress bool                   // At least one step was completed.
	timedOut     bool                   // An all-reduce has exceeded reduceTimeout.
	regroup      bool                   // A worker is waiting to join after the planned steps.
}

// rank returns the rank of w, or -1 if it is not a member.
func (g *generation) rank(w *tracker.Worker) int {
	if rank, ok := g.rankOf[w]; ok {
		return rank
	}
	return -1
}

func (jr *jobRun) isCurrent(number uint64) bool {
	return jr.gen != nil && uint64(jr.gen.number) == number
}

// formGeneration proposes a generation of all available workers, if there are enough. It first
// waits for outstanding proposals, which belong to the previous generation.
func (jr *jobRun) formGeneration() {
	now := time.Now()
	if jr.forming || jr.inFlight > 0 || now.Before(jr.notBefore) {
		return
	}
	if len(jr.failures) > 0 {
		jr.workers.QuarantineSuspects(jr.failures, jr.lastGen.madeProgress)
		jr.failures = nil
	}

	members := jr.available()
	_, _, blob := jr.workerState()
	if len(members) < jr.requiredWorkers() || !jr.blobs.Has(blob) || jr.needsTieBreaker(members) {
		return
	}
	if len(members) < jr.expected && now.Before(jr.rejoinBy) {
		return
	}

	jr.forming = true
	jr.propose(&proposal{entry: generationStarted(jr.node.Status(), members), members: members})
}

// onGeneration starts a generation after its log entry is committed.
func (jr *jobRun) onGeneration(e *fsmpb.GenerationStarted, members []*tracker.Worker) {
	jr.forming = false
	jr.rejectOtherNumerics()
	for _, w := range members {
		if !jr.workers.Has(w) {
			return // A member has left; advance will form another generation.
		}
	}

	resume := ids.Step(e.ResumeStep)
	step, state, blob := jr.workerState()
	jr.gen = &generation{
		term:    jr.term,
		run:     jr,
		rankOf:  map[*tracker.Worker]int{},
		number:  ids.Generation(e.Generation),
		ranks:   members,
		planned: step,
		steps:   map[ids.Step]*stepReports{},
		free:    make([]time.Time, len(members)),
	}

	jr.started = true
	jr.expected = 0
	jr.rejections = nil
	status := jr.node.Status()

	messages := jr.startGenerationMessages(members, step, state, blob)
	for r, m := range messages {
		w := members[r]
		jr.gen.rankOf[w] = r
		w.Send(m)
		jr.cfg.markHalf(HalfGeneration, r, len(members))
	}

	jr.lastStep = time.Now()
	jr.logger.Info("generation started",
		"generation", jr.gen.number, "workers", len(members), "after_step", e.ResumeStep)
	jr.warnIfIdle(len(members))
	if e.Mixed {
		jr.logger.Warn("numerics are mixed; the job is not bitwise reproducible", "from_step", status.MixedFrom)
	}

	if f := jr.cfg.OnGeneration; f != nil {
		f(jr.gen.number, len(members), resume)
	}
	jr.emit("started", nil, "")
}

// endGeneration abandons the uncommitted steps and schedules the next generation with backoff.
func (jr *jobRun) endGeneration(reason error) {
	jr.logger.Warn("generation ended", "generation", jr.gen.number, "reason", reason)
	jr.emit("ended", nil, reason.Error())
	jr.lastGen = jr.gen
	jr.lastGenError = reason
	jr.gen = nil
	jr.failedGenerations++
	if jr.lastGen.timedOut {
		jr.reduceTimeouts++
	}

	delay := regroupDelay << min(jr.failedGenerations-1, 10)
	jr.notBefore = time.Now().Add(min(delay, maxRegroupDelay))
	if jr.eval != nil {
		jr.eval.requeue()
	}
}

// describeFailures explains why the job is not advancing after several failed generations.
func (jr *jobRun) describeFailures() error {
	return fmt.Errorf("%d consecutive generations ended without a committed step; last error: %w",
		jr.failedGenerations, jr.lastGenError)
}

// regroupNow skips the backoff when the leader itself ended the generation, so that no failure
// reports are expected.
func (jr *jobRun) regroupNow() {
	if jr.failedGenerations <= fewFailedGenerations {
		jr.notBefore = time.Now()
	}
}

// rejoin schedules a new generation if an eligible worker is outside the current one.
func (jr *jobRun) rejoin() {
	if jr.gen == nil || jr.gen.regroup {
		return
	}
	for _, w := range jr.available() {
		if jr.gen.rank(w) < 0 {
			jr.gen.regroup = true
		}
	}
}

// oldestStep returns the earliest step in flight. reports is nil if there is none.
func (g *generation) oldestStep() (t ids.Step, reports *stepReports) {
	for u, r := range g.steps {
		if reports == nil || u < t {
			t, reports = u, r
		}
	}
	return t, reports
}
