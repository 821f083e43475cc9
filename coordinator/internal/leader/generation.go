package leader

import (
	"fmt"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/steptime"
)

// generation is a group with fixed membership, and the steps that it has in flight.
type generation struct {
	*term
	run *jobRun

	number       ids.Generation
	ranks        []*tracker.Worker
	state        ids.Digest // The state after the last completed step, or zero before the first.
	rankOf       map[*tracker.Worker]int
	peers        tracker.Peers // The set of ranks.
	algorithm    steptime.Algorithm
	planned      ids.Step // The last step whose plan was sent.
	steps        map[ids.Step]*stepReports
	commits      []ids.Step             // The planned steps that a commit will follow.
	pending      []*fsmpb.StepCommitted // Completed steps that the next commit will include.
	computed     []*coordpb.JobStep     // Recently completed steps, if commits are rare. Only for display.
	offer        *fsmpb.StepCommitted   // A completed step whose blob is being replicated.
	free         []time.Time            // When each rank last became idle.
	madeProgress bool                   // At least one step was completed.
	timedOut     bool                   // An all-reduce has exceeded reduceTimeout.

	regroup       bool // Another group takes over after the next commit.
	abandon       bool // It takes over at once.
	regroupReason string

	completed   int             // The number of gradient steps completed.
	reduces     recentTimes     // The durations of their all-reduces.
	remeasureAt int             // The value of timing.steps from which the members' links may be measured again.
	anchor      *tracker.Worker // The member against which all others are measured, if any.
	refreshedAt time.Time       // When the link of a spare was last refreshed.
	refreshes   int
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

// formGeneration proposes a generation of the workers that help, if enough are available. It first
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

	available := jr.available()
	_, _, blob := jr.workerState()
	if len(available) < jr.requiredWorkers() || !jr.blobs.Has(blob) || jr.needsTieBreaker(available) {
		return
	}
	awaitsRejoin := len(available) < jr.expected && now.Before(jr.rejoinBy)
	if awaitsRejoin || jr.awaitsLinks(now, available) {
		return
	}

	chosen := jr.chooseGroup(available)
	jr.forming = true
	jr.propose(&proposal{entry: generationStarted(jr.node.Status(), chosen.members), group: chosen})
}

// onGeneration starts a generation after its log entry is committed.
func (jr *jobRun) onGeneration(e *fsmpb.GenerationStarted, chosen group) {
	members := chosen.members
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
		term:        jr.term,
		run:         jr,
		rankOf:      map[*tracker.Worker]int{},
		number:      ids.Generation(e.Generation),
		ranks:       members,
		peers:       tracker.PeersOf(members),
		algorithm:   chosen.Algorithm,
		refreshedAt: time.Now(),
		planned:     step,
		steps:       map[ids.Step]*stepReports{},
		free:        make([]time.Time, len(members)),
	}

	jr.started = true
	jr.expected = 0
	jr.rejections = nil
	status := jr.node.Status()

	messages := jr.gen.startMessages(step, state, blob)
	for r, m := range messages {
		w := members[r]
		jr.gen.rankOf[w] = r
		w.Send(m)
		jr.cfg.markHalf(HalfGeneration, r, len(members))
	}

	jr.lastStep = time.Now()
	jr.logger.Info("generation started",
		"generation", jr.gen.number, "workers", len(members), "after_step", e.ResumeStep,
		"spares", len(jr.gen.spareWorkers()), "all_reduce", chosen.Algorithm,
		"all_reduce_estimate", roundTime(chosen.AllReduce))
	jr.recordMembers(jr.gen)
	jr.warnIfIdle(len(jr.available()))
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

// oldestStep returns the earliest step in flight. reports is nil if there is none.
func (g *generation) oldestStep() (t ids.Step, reports *stepReports) {
	for u, r := range g.steps {
		if reports == nil || u < t {
			t = u
			reports = r
		}
	}
	return t, reports
}
