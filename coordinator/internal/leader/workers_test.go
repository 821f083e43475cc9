package leader

import (
	"bytes"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/entry"
	"github.com/dptune/dpt/coordinator/internal/replicatest"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/coordinator/job"
)

// A worker joins once any peer reaches it, and is quarantined if none does.
func TestUnreachableWorkerIsQuarantined(t *testing.T) {
	f := newFleet(t, 2)
	for _, w := range f.sessions {
		for len(w.Outbox) > 0 {
			<-w.Outbox
		}
	}
	f.manualProbes = true
	newcomer := func(i int) *tracker.Worker {
		f.connect(i, &coordpb.Ready{
			JobId:       f.leader.run.jobID,
			ModelDigest: f.leader.run.job.ModelDigest[:],
			Numerics:    "n",
			Engine:      "e",
		})
		return f.sessions[i]
	}
	answer := func(by, about *tracker.Worker, reason string) {
		f.send(by, &coordpb.WorkerMessage{Body: &coordpb.WorkerMessage_ProbeResult{
			ProbeResult: &coordpb.ProbeResult{WorkerId: about.ID, Error: reason},
		}})
	}
	bad := newcomer(2)
	for _, w := range f.sessions[:2] {
		if m := (<-w.Outbox).GetProbe(); m.GetMember().GetAddr() != bad.Addr {
			t.Fatalf("%s received %v, want a probe of %s", w, m, bad.Addr)
		}
		if f.leader.run.gen.regroup || bad.State(time.Now()) != tracker.Probing {
			t.Error("the worker was admitted or quarantined before all probes finished")
		}
		answer(w, bad, "connection refused")
	}
	if f.leader.run.gen.regroup || bad.State(time.Now()) != tracker.Unreachable {
		t.Errorf("an unreachable worker is eligible: %+v", bad.State(time.Now()))
	}
	if m := <-bad.Outbox; m.GetWelcome() == nil {
		t.Errorf("first message %v, want a welcome", m)
	}
	if m := <-bad.Outbox; m.GetNotice() == nil {
		t.Errorf("the worker received %v, want a notice", m)
	}

	good := newcomer(3)
	answer(f.sessions[0], good, "connection refused")
	answer(bad, good, "") // Unreachable workers also act as probers.
	if !f.leader.run.gen.regroup || !slices.Contains(f.leader.run.available(), good) ||
		slices.Contains(f.leader.run.available(), bad) {
		t.Errorf("one worker reaches the new one; available are %v", namesOf(f.leader.run.available()))
	}
	f.check()
}

// A worker cannot skip the report of a step.
func TestReportsComeInOrder(t *testing.T) {
	f := newFleet(t, 3)
	f.leader.cfg.MinNodes = 2
	for _, w := range f.sessions {
		first := (<-w.Outbox).GetPlan()
		second := (<-w.Outbox).GetPlan()
		if w != f.sessions[1] {
			f.sendReport(w, first)
		}
		if ids.Step(second.Step) != f.step+1 {
			t.Fatalf("plan of step %d, want %d", second.Step, f.step+1)
		}
		f.sendReport(w, second)
	}
	if len(f.ended) != 1 || f.leader.failed != nil || f.leader.inFlight != 0 {
		t.Errorf("sessions ended: %v; failed: %v; %d proposals", f.ended, f.leader.failed, f.leader.inFlight)
	}
}

// A worker with different numerics does not block the others, even if it connects first.
func TestFirstGenerationFixesNumerics(t *testing.T) {
	j := fleetJob(t, 2)
	f := emptyFleet(t, j, fleetNode(t, j), 2)
	f.connect(0, f.ready("other"))
	f.connect(1, f.ready("right"))
	f.check() // No worker is rejected yet.
	newer := f.sessions[1]
	<-newer.Outbox
	text := (<-newer.Outbox).GetNotice().GetText()
	if !strings.Contains(text, `"right"`) || !strings.Contains(text, `worker-00000 with "other"`) {
		t.Errorf("the second worker received %q, want both numerics classes", text)
	}
	if f.leader.run.forming {
		t.Fatal("a generation is formed of workers with different numerics")
	}

	f.connect(2, f.ready("right"))
	f.connect(3, f.ready("late")) // The generation is not yet committed.
	f.leader.react(Event{proposal: <-f.proposal})
	if f.leader.run.gen == nil || !slices.Equal(f.leader.run.gen.ranks, f.sessions[1:3]) {
		t.Errorf("the generation is %+v, want workers 1 and 2", f.leader.run.gen)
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
	if got := f.leader.workers.Ready(); !slices.Equal(got, f.sessions[1:3]) {
		t.Errorf("ready are %v, want workers 1 and 2", namesOf(got))
	}
}

// A queued job without enough compatible workers releases them to other jobs, but does not fail.
func TestIncompatibleWorkersBlockQueuedJob(t *testing.T) {
	j := fleetJob(t, 2)
	f := emptyFleet(t, j, fleetNode(t, j), 2)
	f.leader.cfg.Queue = true
	f.connect(0, f.ready("one"))
	f.connect(1, f.ready("another"))
	now := time.Now()
	id := f.leader.run.jobID
	f.leader.blockIfIncompatible(now)
	if f.leader.run.job == nil {
		t.Fatal("the job was blocked immediately")
	}
	waiting := f.leader.waitReason()
	f.leader.blockIfIncompatible(now.Add(tieBreakTimeout))
	if f.leader.run.job != nil || f.leader.inFlight > 0 || f.leader.node.Status().Over {
		t.Error("the job has ended or still holds the workers")
	}
	blocked, _ := f.leader.statusCache.Blocked.Load(id)
	for _, want := range []string{`"one"`, `"another"`, "worker-00001", "--allow-mixed-numerics"} {
		if !strings.Contains(waiting, want) || !strings.Contains(fmt.Sprint(blocked), want) {
			t.Errorf("got the statuses %q and %q, want %s in both", waiting, blocked, want)
		}
	}
}

func TestMissingWorkersWarning(t *testing.T) {
	j := fleetJob(t, 1)
	c := fleetLeader(t, j, fleetNode(t, j), 1)
	c.cfg.WorkerArgs = "trainer:7070"
	var log bytes.Buffer
	c.logger = slog.New(slog.NewTextHandler(&log, nil))
	now := time.Now()
	for _, after := range []time.Duration{0, workersWait, workersWait + time.Second, workersWait + workersInterval} {
		c.warnIfWaiting(now.Add(after))
	}
	const want = "waiting for workers; start one with dpt-worker --coord trainer:7070"
	if got := strings.Count(log.String(), want); got != 2 {
		t.Errorf("the log has %d occurrences of %q, want one after %v and one %v later:\n%s",
			got, want, workersWait, workersInterval, &log)
	}
}

// The status must not ask for more workers while enough of them are loading the model.
func TestWaitingForLoadingWorkers(t *testing.T) {
	j := fleetJob(t, 2)
	f := emptyFleet(t, j, fleetNode(t, j), 2)
	for i, want := range []string{"waiting for 2 workers; start one", "waiting for 2 workers to load the model"} {
		f.connect(i, &coordpb.Ready{JobId: "another job", Engine: "e", Numerics: "n"})
		if got := f.leader.waitReason(); !strings.HasPrefix(got, want) {
			t.Errorf("with %d loading workers, got %q, want %q", i+1, got, want)
		}
	}
}

// An unreadable output directory blocks a queued job instead of failing it.
func TestUnreadableOutputsBlockJob(t *testing.T) {
	j, n := fleetJob(t, 1), replicatest.OpenLeader(t, t.TempDir())
	defer n.Close()
	replicatest.Commit(t, n, entry.JobQueued(j.ID, "name", []byte("{}")))
	l := fleetLeader(t, nil, n, 1)
	l.life, l.cfg.Queue, l.cfg.Out, l.cfg.Jobs = t.Context(), true, t.TempDir(), new(job.Cache)
	if err := os.MkdirAll(filepath.Join(l.cfg.Out, "name", "job.json"), 0o700); err != nil {
		t.Fatal(err)
	}
	q, _ := l.nextJob()
	l.onLoaded(q.ID, j, nil)
	if l.blocked[j.ID].reason == nil || l.inFlight > 0 {
		t.Errorf("got the reason %v and %d proposals, want a blocked job", l.blocked[j.ID].reason, l.inFlight)
	}
}
