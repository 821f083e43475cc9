package coordinator

import (
	"math"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// Where all have computed a step and nobody reports it, the members of the ring say whom they wait
// for, and the one that is awaited first rests.
func TestStalledRingNamesWhoSendsNothing(t *testing.T) {
	f := newFleet(t, 4)
	for _, s := range f.sessions {
		s.stalls = true
		f.send(s, progress((<-s.outbox).GetPlan()))
	}
	g := f.c.gen
	now := time.Now()
	if f.c.relieveStall(now); f.c.gen.steps[1].stall != nil {
		t.Fatal("they are asked at once whom they wait for")
	}
	f.c.relieveStall(now.Add(f.c.sumAllowance() + time.Minute))
	for i, s := range f.sessions {
		m := <-s.outbox
		for ; m.GetPlan() != nil; m = <-s.outbox {
			continue
		}
		if m.GetStallQuery().GetStep() != 1 {
			t.Fatalf("message %v, want the question whom worker %d waits for", m, i)
		}
	}
	// The second one sends nothing: the third waits for it, the first for the third.
	answer := func(who, peer, hops int) {
		a := &coordpb.StallReport{Generation: uint64(g.number), Step: 1, Hops: int32(hops), Text: "it has sent nothing"}
		if peer >= 0 {
			a.PeerId = f.sessions[peer].id
		}
		f.send(f.sessions[who], &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_StallReport{StallReport: a}})
	}
	answer(0, 2, 2)
	answer(2, 1, 1)
	answer(3, 0, 3)
	if f.c.relieveStall(now); f.c.gen == nil {
		t.Fatal("the generation ends before the last one has answered")
	}
	answer(1, -1, 0)
	if f.c.relieveStall(now); f.c.gen != nil || len(f.c.complaints) != 1 {
		t.Fatalf("generation %v goes on, with the complaints %v", f.c.gen, f.c.complaints)
	}
	if k := f.c.complaints[0]; k.by != f.sessions[2] || k.about != f.sessions[1] {
		t.Errorf("%v complains about %v, want the third about the second", k.by, k.about)
	}
	f.sessions[1].readyAt = time.Now() // it is the newer one
	f.c.settleComplaints()
	for i, s := range f.sessions {
		if rests := s.remainingRest() > 0; rests != (i == 1) {
			t.Errorf("worker %d rests: %v", i, rests)
		}
	}
}

// A worker whose report does not come may wait for another one: it is asked before it stands down.
func TestLateReportIsAskedAbout(t *testing.T) {
	f := newFleet(t, 3)
	for i, s := range f.sessions {
		s.stalls = true
		if p := (<-s.outbox).GetPlan(); i < 2 {
			f.sendReport(s, p)
		} else {
			f.send(s, progress(p))
		}
	}
	late, now := f.sessions[2], time.Now().Add(time.Minute)
	f.c.relieveStragglers(now)
	if f.c.relieveStall(now); late.standsDown || f.c.gen.steps[1].stall == nil {
		t.Fatal("it stands down, or is not asked")
	}
	for _, c := range []struct {
		answers bool
		at      time.Time
		want    bool
	}{{false, now, false}, {true, now, true}} {
		if c.answers {
			a := &coordpb.StallReport{Generation: uint64(f.c.gen.number), Step: 1}
			f.send(late, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_StallReport{StallReport: a}})
		}
		if f.c.relieveStragglers(c.at); late.standsDown != c.want {
			t.Errorf("it has answered: %v; it stands down: %v", c.answers, late.standsDown)
		}
	}
}

// What a worker says of its speed counts as far as the leader's clock bears it out.
func TestClaimsAboutSpeed(t *testing.T) {
	// Hours, so that the time that the test takes is nothing.
	const hour = int64(time.Hour)
	for name, c := range map[string]struct {
		ago      time.Duration // when the worker was sent the plan
		cost, ns int64         // what it says
		want     float64       // rows an hour
	}{
		"honest":                    {2 * time.Hour, 100, hour * 3 / 2, 100 / 1.5},
		"honest, with a few cached": {2 * time.Hour, 50, hour * 3 / 2, 50 / 1.5},
		"slow":                      {2 * time.Hour, 100, 1 << 62, 50},
		"slow, with little work":    {2 * time.Hour, 1, 1 << 62, 25},
		"no time":                   {10 * time.Hour, 100, 0, 10},
		"less than no time":         {10 * time.Hour, 100, -hour, 10},
		"much work":                 {10 * time.Hour, 1 << 62, 9 * hour, 100. / 9},
		"no work":                   {10 * time.Hour, 0, 0, 10},
		"less than no work":         {10 * time.Hour, -5, hour, 10},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 1)
			sent := time.Now().Add(-c.ago)
			r := &stepReports{
				sent:       sent,
				costs:      []int{50, 50},
				dealt:      [][]int{{0, 1}},
				cost:       []int{100},
				computedAt: []time.Time{sent.Add(c.ago)},
			}
			s := f.sessions[0]
			f.c.measureSpeed(s, r, 0, &coordpb.Report{GradientCost: c.cost, GradientNs: c.ns})
			if got := s.speed * 3600; math.Abs(got/c.want-1) > 0.1 {
				t.Errorf("it counts as %v rows an hour, want %v", got, c.want)
			}
		})
	}
}
