package leader

import (
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
)

func TestLostWorkerIsOneLineEvenIfItsNeighborNoticesFirst(t *testing.T) {
	f := newFleet(t, 3)
	var log strings.Builder
	run := f.leader.run
	run.logger = slog.New(slog.NewTextHandler(&log, nil))
	lost := f.sessions[1]

	run.onFailure(f.sessions[0], &coordpb.Failure{Generation: uint64(run.gen.number), Step: 1, PeerId: lost.ID})
	f.leader.onLeft(lost, nil)
	assert.Regexp(t, `^[^\n]* level=WARN msg="worker left" worker=`+lost.ID+`.*\n$`, log.String())
}

// In a hung all-reduce, the worker that blocks the earliest hop is quarantined.
func TestStallDiagnosis(t *testing.T) {
	f := newFleet(t, 4)
	for _, w := range f.sessions {
		f.send(w, progress((<-w.Outbox).GetPlan()))
	}
	g := f.leader.run.gen
	now := time.Now()
	f.leader.run.checkStall(now)
	require.Nil(t, f.leader.run.gen.step(1).stall, "the workers were polled before the timeout")

	f.leader.run.checkStall(now.Add(f.leader.run.gen.reduceTimeout() + time.Minute))
	for i, w := range f.sessions {
		m := <-w.Outbox
		for ; m.GetPlan() != nil; m = <-w.Outbox {
			continue
		}
		require.Equalf(t, int64(1), m.GetStallQuery().GetStep(), "message %v, want a stall query for worker %d", m, i)
	}

	// The second one sends nothing: the third waits for it, the first for the third.
	answer := func(voters, peer, hops int) {
		a := &coordpb.StallReport{Generation: uint64(g.number), Step: 1, Hops: int32(hops), Text: "it has sent nothing"}
		if peer >= 0 {
			a.PeerId = f.sessions[peer].ID
		}
		f.send(f.sessions[voters], &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_StallReport{StallReport: a}})
	}

	answer(0, 2, 2)
	answer(2, 1, 1)
	answer(3, 0, 3)
	f.leader.run.checkStall(now)
	require.NotNil(t, f.leader.run.gen, "the generation ended before the last worker responded")

	answer(1, -1, 0)
	f.leader.run.checkStall(now)
	require.Nil(t, f.leader.run.gen)
	require.Len(t, f.leader.run.recovery.reports, 1)

	k := f.leader.run.recovery.reports[0]
	assert.Same(t, f.sessions[2], k.Reporter)
	assert.Same(t, f.sessions[1], k.Peer)

	// Readmit worker 1 so that it is the newer of the two.
	f.leader.workers.Reject(f.sessions[1], "")
	f.leader.workers.Admit(f.sessions[1])
	f.leader.workers.RecordProbe(f.sessions[2], f.sessions[1].ID, "")
	// A propagated failure must not count against either worker.
	f.leader.run.recovery.addReport(f.sessions[0], g, &coordpb.Failure{PeerId: f.sessions[3].ID, Propagated: true})
	f.leader.workers.QuarantineSuspects(f.leader.run.recovery.reports, false)
	for i, w := range f.sessions {
		assert.Equalf(t, i == 1, w.State(now) != tracker.Ready, "worker %d is quarantined", i)
	}
}

// A worker with a late report is queried before it is suspended, because a peer may be blocking it.
func TestLateReportTriggersStallQuery(t *testing.T) {
	f := newFleet(t, 3)
	for i, w := range f.sessions {
		p := (<-w.Outbox).GetPlan()
		if i < 2 {
			f.sendReport(w, p)
		} else {
			f.send(w, progress(p))
		}
	}

	late := f.sessions[2]
	now := time.Now().Add(time.Minute)
	f.leader.run.checkStragglers(now)
	f.leader.run.checkStall(now)
	require.False(t, isSuspended(late), "the worker was suspended or not polled")
	require.NotNil(t, f.leader.run.gen.step(1).stall, "the worker was suspended or not polled")

	for _, c := range []struct {
		answers bool
		at      time.Time
		want    bool
	}{{false, now, false}, {true, now, true}} {
		if c.answers {
			a := &coordpb.StallReport{Generation: uint64(f.leader.run.gen.number), Step: 1}
			f.send(late, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_StallReport{StallReport: a}})
		}
		f.leader.run.checkStragglers(c.at)
		assert.Equalf(t, c.want, isSuspended(late), "responded: %v; suspended", c.answers)
	}
}

// Self-reported speeds are limited by the leader's own measurements.
func TestClaimsAboutSpeed(t *testing.T) {
	// Durations are in hours, so the test's own run time is negligible.
	const hour = int64(time.Hour)
	for name, c := range map[string]struct {
		ago      time.Duration // when the worker was sent the plan
		cost, ns int64         // The reported values.
		want     float64       // Tokens per hour.
	}{
		"honest":                   {2 * time.Hour, 100, hour * 3 / 2, 100 / 1.5},
		"honest, with reused work": {2 * time.Hour, 50, hour * 3 / 2, 50 / 1.5},
		"slow":                     {2 * time.Hour, 100, 1 << 62, 50},
		"slow, with little work":   {2 * time.Hour, 1, 1 << 62, 25},
		"no time":                  {10 * time.Hour, 100, 0, 10},
		"less than no time":        {10 * time.Hour, 100, -hour, 10},
		"much work":                {10 * time.Hour, 1 << 62, 9 * hour, 100. / 9},
		"no work":                  {10 * time.Hour, 0, 0, 10},
		"less than no work":        {10 * time.Hour, -5, hour, 10},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			sent := time.Now().Add(-c.ago)
			w := f.sessions[0]
			step := &stepProgress{kind: gradientStep{}, sent: sent, plan: &job.StepPlan{Costs: []int{50, 50}}}
			r := &rankProgress{worker: w, shard: []int{0, 1}, cost: 100, computedAt: sent.Add(c.ago)}

			f.leader.run.gen.measureSpeed(step, r, &coordpb.Report{GradientCost: c.cost, GradientNs: c.ns})
			got := w.Speed * 3600
			assert.InDeltaf(t, 1, got/c.want, 0.1, "it counts as %v rows an hour, want %v", got, c.want)
		})
	}
}

// Only a timeout suggests a slow network. Crashes must not let a worker that withholds its report
// stall the job for longer.
func TestReduceTimeoutGrowsOnlyAfterTimeouts(t *testing.T) {
	for timedOut, growth := range map[bool]time.Duration{false: 0, true: reportGrace} {
		f := newFleet(t, 2)
		g := f.leader.run.gen
		before := g.reduceTimeout()
		if timedOut {
			for _, w := range f.sessions {
				f.send(w, progress((<-w.Outbox).GetPlan()))
			}
			f.leader.run.checkStall(time.Now().Add(2 * before))
		}
		f.leader.run.endGeneration(broken, errors.New("failure"))
		assert.Equalf(t, before+growth, g.reduceTimeout(), "timed out %v", timedOut)
	}
}

// A worker that is late with a repeated fit must not count as fast for the features that it has reused.
func TestReusedFeaturesDoNotRaiseTheSpeed(t *testing.T) {
	f := newFleet(t, 1)
	sent := time.Now().Add(-10 * time.Hour)
	w := f.sessions[0]
	step := &stepProgress{kind: fitStep{}, sent: sent, plan: &job.StepPlan{Costs: []int{900, 100}}}
	r := &rankProgress{worker: w, shard: []int{0, 1}, cost: 1000, computedAt: time.Now()}

	f.leader.run.gen.measureSpeed(step, r, &coordpb.Report{GradientCost: 100, GradientNs: int64(time.Hour)})
	assert.InEpsilon(t, 10, w.Speed*3600, 0.1, "tokens per hour")
}
