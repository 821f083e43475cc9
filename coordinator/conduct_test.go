package coordinator

import (
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"testing"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
)

// A worker takes part once another one reaches its ring address, and rests if nobody does.
func TestWorkerThatNobodyReachesRests(t *testing.T) {
	f := newFleet(t, 2)
	for _, s := range f.sessions {
		for len(s.outbox) > 0 { // plans
			<-s.outbox
		}
		s.probes = true
	}
	newcomer := func(i int) *session {
		f.connect(i, &coordpb.Ready{
			JobId:       f.c.jobID,
			ModelDigest: f.c.job.ModelDigest[:],
			Numerics:    "n",
			Engine:      "e",
		})
		return f.sessions[i]
	}
	answer := func(by, about *session, why string) {
		f.send(by, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_ProbeResult{
			ProbeResult: &coordpb.ProbeResult{RingAddr: about.addr, Error: why},
		}})
	}
	bad := newcomer(2)
	for _, s := range f.sessions[:2] {
		if m := (<-s.outbox).GetProbe(); m.GetRingAddr() != bad.addr {
			t.Fatalf("%s is asked %v, want a probe of %s", s, m, bad.addr)
		}
		if f.c.gen.regroup || !bad.restsUntil.IsZero() {
			t.Error("the worker takes part, or rests, before all have answered")
		}
		answer(s, bad, "connection refused")
	}
	if f.c.gen.regroup || bad.unreached == "" || bad.restsUntil.IsZero() {
		t.Errorf("nobody reaches the worker, and it takes part: %+v", bad.attendance)
	}
	if m := <-bad.outbox; m.GetWelcome() == nil {
		t.Errorf("first message %v, want a welcome", m)
	}
	if m := <-bad.outbox; m.GetNotice() == nil {
		t.Errorf("the worker is told %v, want a notice", m)
	}

	good := newcomer(3)
	answer(f.sessions[0], good, "connection refused")
	answer(bad, good, "") // it is asked too
	if !f.c.gen.regroup || !slices.Contains(f.c.available(), good) || slices.Contains(f.c.available(), bad) {
		t.Errorf("one worker reaches the new one; available are %v", namesOf(f.c.available()))
	}
	f.check()
}

// Whoever breaks one ring after the other rests, and the others go on.
func TestWhoeverBreaksRingsRests(t *testing.T) {
	type word struct{ by, about int } // about -1 names nobody
	for name, c := range map[string]struct {
		rings [][]word // complaints about each
		want  int      // who rests
	}{
		"two name it":                   {[][]word{{{0, 1}, {2, 1}}}, 1},
		"two name it, and it names one": {[][]word{{{1, 0}, {0, 1}, {2, 1}}}, 1},
		"it fails alone":                {[][]word{{{2, -1}}}, 2},
		"it names one after the other":  {[][]word{{{0, 1}}, {{0, 2}}, {{0, 3}}}, 0},
		"one after the other names it":  {[][]word{{{3, 0}}, {{2, 0}}}, 0},
		"of two that fail, the newer":   {[][]word{{{1, 2}}}, 2},
		"of two that fail, again":       {[][]word{{{2, 1}}}, 2},
		"it names nobody that is there": {[][]word{{{1, 99}}}, 1},
		"one that has left explains it": {[][]word{{{1, 4}, {4, 1}}}, -1},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 5)
			f.c.cfg.MinNodes = 1
			ranks := slices.Clone(f.sessions)
			f.c.react(event{session: ranks[4], left: errors.New("it is gone")})
			for _, ring := range c.rings {
				for _, s := range ranks {
					s.restsUntil = f.c.ticked.Add(-1) // the rest before is over
				}
				g := &generation{number: 9, ranks: ranks}
				for r, s := range ranks {
					s.gen, s.rank = g, r
				}
				f.c.lastGen = g
				for _, k := range ring {
					m := &coordpb.Failure{Error: "why"}
					if k.about >= 0 {
						m.PeerId = fmt.Sprintf("worker-%05d", k.about)
					}
					f.c.complain(ranks[k.by], g, m)
					f.c.complain(ranks[k.by], g, &coordpb.Failure{PeerId: ranks[3].id, Propagated: true}) // says nothing
				}
				f.c.settleComplaints()
			}
			for i, s := range ranks {
				if rests := s.restsUntil.After(f.c.ticked); rests != (i == c.want) {
					t.Errorf("worker %d rests: %v", i, rests)
				}
			}
		})
	}
}

// Workers that end soon after they have joined are let in ever later, whatever their ids.
func TestMachineWhoseWorkersCrashIsLetInLater(t *testing.T) {
	r := newRoster()
	c := &controller{roster: r, cfg: &Config{}, logger: slog.New(slog.DiscardHandler)}
	var rests []bool
	for i := range 4 {
		s := testSession(fmt.Sprint("crashes-", i), "h", fmt.Sprintf("10.0.0.1:%d", i))
		r.add(s)
		r.enlist(s)
		c.restNewcomer(s)
		rests = append(rests, !s.restsUntil.IsZero())
		r.noteEnd(s)
		r.remove(s)
	}
	if want := []bool{false, false, true, true}; !slices.Equal(rests, want) {
		t.Errorf("the first workers rest: %v, want %v", rests, want)
	}
	other := testSession("other", "h", "10.0.0.2:1")
	if c.restNewcomer(other); !other.restsUntil.IsZero() {
		t.Error("a worker of another machine rests")
	}
	if restAfter(1) != firstRest || restAfter(2) != 2*firstRest || restAfter(1000) != maxRest {
		t.Errorf("rests of %v, %v and %v", restAfter(1), restAfter(2), restAfter(1000))
	}
}

// A worker that keeps back the report of a step cannot have the next one committed in its place.
func TestReportsComeInOrder(t *testing.T) {
	f := newFleet(t, 3)
	f.c.cfg.MinNodes = 2
	for _, s := range f.sessions {
		first := (<-s.outbox).GetPlan()
		second := (<-s.outbox).GetPlan() // the commit window's
		if s != f.sessions[1] {
			f.sendReport(s, first)
		}
		if ids.Step(second.Step) != f.step+1 {
			t.Fatalf("plan of step %d, want %d", second.Step, f.step+1)
		}
		f.sendReport(s, second)
	}
	if len(f.ended) != 1 || f.c.failed != nil || f.c.inFlight != 0 {
		t.Errorf("sessions ended: %v; failed: %v; %d proposals", f.ended, f.c.failed, f.c.inFlight)
	}
}
