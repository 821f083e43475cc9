package coordinator

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// Of two workers one has done its part and waits for the other. Where no fewer than two are to
// train, that helps only if a third one is there, or if the other does not compute any more.
func TestStragglerIsLeftBehindIfEnoughRemain(t *testing.T) {
	for name, c := range map[string]struct {
		reported bool // the first worker has reported the step, so the second has computed it too
		outside  bool // a third worker is ready
		want     bool // the second stands down
	}{
		"too few remain":          {false, false, false},
		"a third worker is ready": {false, true, true},
		"the report is kept back": {true, false, true},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFleet(t, 2)
			if c.outside {
				f.connect(2, f.ready("n"))
			}
			fast, slow := f.sessions[0], f.sessions[1]
			p := (<-fast.outbox).GetPlan()
			if c.reported {
				f.sendReport(fast, p)
				f.send(slow, progress((<-slow.outbox).GetPlan()))
			} else {
				f.send(fast, progress(p))
			}
			f.c.relieveStragglers(time.Now().Add(time.Minute))
			if f.c.gen != nil == c.want || slow.standsDown != c.want || fast.standsDown {
				t.Errorf("generation %v, the slow worker stands down: %v, the fast one: %v; want %v and false",
					f.c.gen, slow.standsDown, fast.standsDown, c.want)
			}
		})
	}
}

// progress says that a worker has computed all that a plan asks for.
func progress(p *coordpb.Plan) *coordpb.WorkerMessage {
	return &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Progress{Progress: &coordpb.Progress{
		Generation: p.Generation,
		Step:       p.Step,
		Done:       int32(len(p.Shard) + len(p.Audit)),
	}}}
}

// What workers have begun when another one is lost stays with them, and they get the rest too.
func TestBegunMicroBatchesStayWhereTheyAre(t *testing.T) {
	f := newFleet(t, 4)
	begun := map[int32]*session{}
	for _, s := range f.sessions[1:] {
		p := (<-s.outbox).GetPlan()
		for _, mb := range p.Shard {
			begun[mb.Index] = s
		}
		f.send(s, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_Progress{Progress: &coordpb.Progress{
			Generation: p.Generation,
			Step:       p.Step,
			InProgress: int32(len(p.Shard)),
		}}})
	}
	f.c.cfg.MinNodes = 1
	f.c.react(event{session: f.sessions[0], left: errors.New("it is lost")})
	f.c.notBefore = time.Time{}
	f.c.react(event{tick: true})
	f.react() // the next generation is in the log
	dealt := 0
	for _, s := range f.sessions[1:] {
		for m := <-s.outbox; m.GetStartGeneration() == nil; m = <-s.outbox {
			continue // plans of the generation before
		}
		for _, mb := range (<-s.outbox).GetPlan().Shard {
			dealt++
			if by := begun[mb.Index]; by != nil && by != s {
				t.Errorf("%s gets micro-batch %d, which %s has begun", s, mb.Index, by)
			}
		}
	}
	if len(begun) != 3 || dealt != 4 {
		t.Errorf("%d micro-batches were begun and %d are dealt again, want 3 and 4", len(begun), dealt)
	}
}

// A new leader believes workers about the steps that may be under way, and reads no endless list.
func TestHeldContributions(t *testing.T) {
	j := fleetJob(t, 4)
	held := func(step int64, micro int32) *coordpb.CachedContribution {
		return &coordpb.CachedContribution{Step: step, MicroBatch: micro}
	}
	for name, c := range map[string]struct {
		list []*coordpb.CachedContribution
		want int // micro-batches that the leader takes for held
	}{
		"of steps under way": {[]*coordpb.CachedContribution{held(1, 0), held(1, 3), held(2, 1)}, 3},
		"of others":          {[]*coordpb.CachedContribution{held(0, 0), held(-1, 0), held(1<<30, 0), held(1, 4), held(1, -1)}, 0},
		"after too many":     {append(slices.Repeat([]*coordpb.CachedContribution{held(0, 0)}, maxHeld), held(1, 0)), 0},
	} {
		t.Run(name, func(t *testing.T) {
			f := emptyFleet(t, j, fleetNode(t, j), 4)
			ready := f.ready("n")
			ready.Cached = c.list
			f.connect(0, ready)
			got := 0
			for _, step := range f.c.holders {
				got += len(step)
			}
			if got != c.want {
				t.Errorf("the leader takes %d micro-batches for held, want %d", got, c.want)
			}
		})
	}
}
