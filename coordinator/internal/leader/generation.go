package leader

import (
	"time"

	"github.com/dptune/dpt/coordinator/fsm/fsmpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// generation is a fixed ring of workers at work.
type generation struct {
	*term
	run *jobRun

	number       ids.Generation
	ranks        []*tracker.Worker
	rankOf       map[*tracker.Worker]int
	planned      ids.Step // the last step whose plan was sent
	steps        map[ids.Step]*stepReports
	pending      []*fsmpb.StepCommitted // complete steps that wait for the one that commits them
	offer        *fsmpb.StepCommitted   // a complete step whose state waits for a majority of the replicas
	free         []time.Time            // by rank, when it last became free
	madeProgress bool                   // a step was complete
	regroup      bool                   // a worker waits to join: finish what is planned, then form the next one
}

// rank is the session'w in this generation, -1 if it is not part of it.
func (g *generation) rank(w *tracker.Worker) int {
	if rank, ok := g.rankOf[w]; ok {
		return rank
	}
	return -1
}

// isCurrent reports whether a message'w generation is the present one.
func (jr *jobRun) isCurrent(number uint64) bool {
	return jr.gen != nil && uint64(jr.gen.number) == number
}

// formGeneration proposes a new generation of all available workers when there are enough. Nothing
// may be on its way to the log: a step that was proposed belongs to the old generation and is
// committed or rejected first.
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
	if len(members) < jr.requiredWorkers() || !jr.blobs.Has(jr.node.Status().Blob) || jr.needsTieBreaker(members) {
		return
	}
	if len(members) < jr.expected && now.Before(jr.rejoinBy) {
		return
	}
	s := jr.node.Status()
	jr.forming = true
	jr.propose(&proposal{entry: generationStarted(s.Generation+1, s.Step, members), members: members})
}

// onGeneration starts the ring that the log now holds.
func (jr *jobRun) onGeneration(e *fsmpb.GenerationStarted, members []*tracker.Worker) {
	jr.forming = false
	jr.rejectOtherNumerics()
	for _, w := range members {
		if !jr.workers.Has(w) {
			return // gone meanwhile: form another
		}
	}
	resume := ids.Step(e.ResumeStep)
	jr.gen = &generation{
		term:    jr.term,
		run:     jr,
		rankOf:  map[*tracker.Worker]int{},
		number:  ids.Generation(e.Generation),
		ranks:   members,
		planned: resume,
		steps:   map[ids.Step]*stepReports{},
		free:    make([]time.Time, len(members)),
	}
	jr.started, jr.expected = true, 0
	status := jr.node.Status()
	for r, m := range startGenerationMessages(jr.gen.number, members, resume, status.State, status.Blob) {
		w := members[r]
		jr.gen.rankOf[w] = r
		w.Send(m)
		jr.cfg.markHalf(HalfGeneration, r, len(members))
	}
	jr.lastStep = time.Now()
	jr.logger.Info("generation started",
		"generation", jr.gen.number, "workers", len(members), "after_step", e.ResumeStep)
	if f := jr.cfg.OnGeneration; f != nil {
		f(jr.gen.number, len(members), resume)
	}
	jr.emit("started", nil, "")
}

// endGeneration abandons the steps in flight. Committed steps stay; the next generation resumes
// after them.
func (jr *jobRun) endGeneration(reason error) {
	jr.logger.Warn("generation ended", "generation", jr.gen.number, "reason", reason)
	jr.emit("ended", nil, reason.Error())
	jr.lastGen, jr.gen = jr.gen, nil
	jr.failedGenerations++
	delay := regroupDelay << min(jr.failedGenerations-1, 10)
	jr.notBefore = time.Now().Add(min(delay, maxRegroupDelay))
	if jr.eval != nil {
		jr.eval.requeue()
	}
	if jr.failedGenerations > maxFailedGenerations {
		jr.fail("%d generations ended in a row without a committed step; the last because %w", jr.failedGenerations, reason)
	}
}

// regroupNow has the next generation formed without waiting for more reports of a failure, because
// there was none.
func (jr *jobRun) regroupNow() {
	if jr.failedGenerations <= 3 {
		jr.notBefore = time.Now()
	}
}

// rejoin lets workers in that stood down, are back and have rested.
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

// oldestStep is the first step under way; nil if none is.
func (g *generation) oldestStep() (t ids.Step, reports *stepReports) {
	for u, r := range g.steps {
		if reports == nil || u < t {
			t, reports = u, r
		}
	}
	return t, reports
}
