package leader

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
)

// With a minimum of two workers, a straggler is suspended only if a spare is available or it has
// stopped computing.
func TestStragglerSuspension(t *testing.T) {
	for name, c := range map[string]struct {
		reported     bool // the first worker has reported the step, so the second has computed it too
		spareWorkers bool // a third worker is ready
		want         bool // The second worker is suspended.
	}{
		"too few remain":          {false, false, false},
		"a third worker is ready": {false, true, true},
		"the report is kept back": {true, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 2)
			if c.spareWorkers {
				f.connect(2, f.ready("n"))
			}

			fast, slow := f.sessions[0], f.sessions[1]
			p := (<-fast.Outbox).GetPlan()
			if c.reported {
				f.sendReport(fast, p)
				f.send(slow, progress((<-slow.Outbox).GetPlan()))
			} else {
				f.send(fast, progress(p))
			}

			now := time.Now().Add(time.Minute)
			f.leader.run.checkStall(now)
			f.leader.run.checkStragglers(now.Add(2 * tracker.ProbeTimeout))
			assert.Equal(t, c.want, f.leader.run.gen == nil, "whether the generation has ended")
			assert.Equal(t, c.want, isSuspended(slow))
			assert.False(t, isSuspended(fast))
		})
	}
}

func progress(p *coordpb.Plan) *coordpb.WorkerMessage {
	return &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Progress{Progress: &coordpb.Progress{
		Generation: p.Generation,
		Step:       p.Step,
		Done:       int32(len(p.Shard)),
		Speed:      1000,
	}}}
}

// In-progress micro-batches stay with their workers after a generation change.
func TestInProgressWorkIsNotReassigned(t *testing.T) {
	f := newFleet(t, 4)
	started := map[int32]*tracker.Worker{}
	for _, w := range f.sessions[1:] {
		p := (<-w.Outbox).GetPlan()
		for _, mb := range p.Shard {
			started[mb.Index] = w
		}
		f.send(w, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Progress{Progress: &coordpb.Progress{
			Generation: p.Generation,
			Step:       p.Step,
			InProgress: int32(len(p.Shard)),
		}}})
	}

	f.leader.cfg.MinNodes = 1
	f.deliver(Event{Worker: f.sessions[0], Left: errors.New("it is lost")})
	f.leader.run.recovery.notBefore = time.Time{}
	f.deliver(Event{tick: true})
	f.react() // the next generation is in the log

	assigned := 0
	for _, w := range f.sessions[1:] {
		for m := <-w.Outbox; m.GetStartGeneration() == nil; m = <-w.Outbox {
			continue // plans of the generation before
		}
		for _, mb := range (<-w.Outbox).GetPlan().Shard {
			assigned++
			if by := started[mb.Index]; by != nil {
				assert.Samef(t, w, by, "gets micro-batch %d", mb.Index)
			}
		}
	}

	assert.Len(t, started, 3)
	assert.Equal(t, 4, assigned)
}

// A new leader accepts a bounded number of cache entries, and only for steps that can be in flight.
func TestCachedContributions(t *testing.T) {
	j := fleetJob(t, 4)
	type list = []*coordpb.CachedContribution
	held := func(step int64, micro int32) *coordpb.CachedContribution {
		return &coordpb.CachedContribution{Step: step, MicroBatch: micro}
	}

	for name, c := range map[string]struct {
		list list
		want int // The number of accepted entries.
	}{
		"of steps under way": {list{held(1, 0), held(1, 3), held(2, 1)}, 3},
		"of others":          {list{held(0, 0), held(-1, 0), held(1<<30, 0), held(1, 4), held(1, -1)}, 0},
		"after too many":     {append(slices.Repeat(list{held(0, 0)}, maxCached), held(1, 0)), 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := emptyFleet(t, j, fleetNode(t, j), 4)
			ready := f.ready("n")
			ready.Cached = c.list
			f.connect(0, ready)
			got := 0
			for _, step := range f.leader.run.contributions.steps {
				got += len(step)
			}
			assert.Equalf(t, c.want, got, "the leader considers %d micro-batches cached", got)
		})
	}
}

// A worker that claims to be receiving data cannot delay a step indefinitely.
func TestTransfersExtendDeadlinesForALimitedTime(t *testing.T) {
	f := newFleet(t, 2)
	f.leader.cfg.MinNodes = 1
	g := f.leader.run.gen
	f.send(f.sessions[0], progress((<-f.sessions[0].Outbox).GetPlan()))
	step := g.step(1)

	for _, test := range []struct {
		waited    time.Duration
		suspended bool
	}{{0, false}, {time.Hour, true}} {
		step.sent = time.Now().Add(-time.Minute - test.waited)
		step.waitingSince = time.Now().Add(-test.waited)
		g.pace.lastStep = step.sent
		f.sessions[1].Measure(1e6, time.Second)
		f.sessions[1].Heartbeat(&coordpb.Heartbeat{Receiving: true})

		f.leader.run.checkStragglers(f.sessions[1].LastTransfer())
		assert.Equalf(t, test.suspended, slices.ContainsFunc(f.sessions, isSuspended), "after %v", test.waited)
	}
}

// Several steps are in flight, and each would wait for a worker that is still slow.
func TestRetriedWorkerGetsOneMicroBatch(t *testing.T) {
	f := newFleet(t, 2)
	slow := f.sessions[1]
	f.sessions[0].Measure(1000, time.Second)
	slow.Measure(1, time.Second)
	slow.Retrying = true
	f.leader.run.endGeneration(retired, errors.New("the test starts again"))
	f.ensureGeneration()

	assert.Len(t, f.nextPlan(slow).Shard, 1)
	assert.Empty(t, f.nextPlan(slow).Shard)
}

// The worker may be computing a later step for the previous leader, which this one cannot know.
func TestCachedShareGetsTheTimeOfAnAverageOneAfterAFailover(t *testing.T) {
	cached := &rankProgress{worker: &tracker.Worker{}}
	step := &stepProgress{
		plan:         &job.StepPlan{Costs: []int{100, 300}},
		ranks:        []*rankProgress{cached, {worker: &tracker.Worker{}}},
		slowestSpeed: 100,
	}
	_, expected := new(generation).computeTimeout(step, cached, 1)
	assert.Equal(t, 2*time.Second, expected)
}
