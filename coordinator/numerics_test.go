package coordinator

import (
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// One worker of other numerics keeps nobody out, even if it is there first.
func TestFirstEnoughWorkersDecideOnNumerics(t *testing.T) {
	j := fleetJob(t, 2)
	f := emptyFleet(t, j, fleetNode(t, j), 2)
	f.connect(0, f.ready("other"))
	f.connect(1, noticing(f.ready("right")))
	f.check() // nobody is refused yet
	newer := f.sessions[1]
	<-newer.outbox // the welcome
	text := (<-newer.outbox).GetNotice().GetText()
	if !strings.Contains(text, `"right"`) || !strings.Contains(text, `worker-00000 with "other"`) {
		t.Errorf("the second worker is told %q, want both numerics", text)
	}
	if f.c.forming {
		t.Fatal("a generation is formed of workers with different numerics")
	}

	newer.probes = false // or it would be asked for the next one's address
	f.connect(2, noticing(f.ready("right")))
	f.connect(3, noticing(f.ready("late"))) // while the generation is on its way to the log
	f.c.react(event{applied: <-f.applied})
	if f.c.gen == nil || !slices.Equal(f.c.gen.ranks, f.sessions[1:3]) {
		t.Errorf("the generation is %+v, want workers 1 and 2", f.c.gen)
	}
	f.connect(4, f.ready("other")) // after it has begun
	if len(f.ended) != 3 {
		t.Fatalf("ended sessions: %v, want those of workers 0, 3 and 4", f.ended)
	}
	for i, want := range []string{`"other", the job with "right"`, `"late", the job`, `"other", the job`} {
		if !strings.Contains(f.ended[i].Error(), want) {
			t.Errorf("a session ended with %v, want %s", f.ended[i], want)
		}
	}
	if got := f.c.roster.ready; !slices.Equal(got, f.sessions[1:3]) {
		t.Errorf("ready are %v, want workers 1 and 2", namesOf(got))
	}
}

// noticing makes a worker one that understands a notice.
func noticing(r *coordpb.Ready) *coordpb.Ready {
	r.Probes = true
	return r
}

// An older worker learns why it does not fit by an error that has it try again.
func TestOlderWorkerOfOtherNumericsTriesAgain(t *testing.T) {
	j := fleetJob(t, 2)
	f := emptyFleet(t, j, fleetNode(t, j), 2)
	f.connect(0, f.ready("one"))
	f.connect(1, f.ready("another"))
	if len(f.ended) != 1 || status.Code(errors.Unwrap(f.ended[0])) != codes.Unavailable ||
		!strings.Contains(f.ended[0].Error(), `computes with "another", worker worker-00000 with "one"`) {
		t.Errorf("sessions ended: %v, want the second, with both numerics named", f.ended)
	}
}

// A queue's job does not wait for ever for workers that will never fit together.
func TestQueuedJobFailsIfItsWorkersDoNotFitTogether(t *testing.T) {
	j := fleetJob(t, 2)
	f := emptyFleet(t, j, fleetNode(t, j), 2)
	f.c.cfg.Queue = true
	f.connect(0, f.ready("one"))
	f.connect(1, noticing(f.ready("another")))
	now := time.Now()
	f.c.failUnfitJob(now)
	if f.c.failing {
		t.Fatal("the job fails at once")
	}
	f.c.failUnfitJob(now.Add(deciderGrace))
	f.react()
	why := f.c.node.Status().Failure
	if why == nil || !strings.Contains(why.Reason, `"another"`) || !strings.Contains(why.Reason, `"one"`) {
		t.Errorf("the job has failed with %v, want both numerics named", why)
	}
}
