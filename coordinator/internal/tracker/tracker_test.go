package tracker

import (
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func testWorker(id, host, addr string) *Worker {
	return NewWorker(&coordpb.Hello{WorkerId: id, Host: host, Addr: addr}, func(error) {})
}

func namesOf(list []*Worker) (names []string) {
	for _, w := range list {
		names = append(names, w.ID)
	}
	return names
}

func TestConflict(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	a, b := testWorker("a", "h1", "h1:1"), testWorker("b", "h2", "h2:1")
	tr.Add(a)
	tr.Add(b)
	for _, c := range []struct {
		name string
		w    *Worker
		same *Worker
		want string // A substring of the expected error.
	}{
		{"new", testWorker("c", "h3", "h3:1"), nil, ""},
		{"the same process again", testWorker("a", "h1", "h1:1"), a, ""},
		{"its id from another host", testWorker("a", "h3", "h3:1"), nil, "the worker id a of"},
		{"its id at another address", testWorker("a", "h1", "h1:2"), nil, "the worker id a of"},
		{"its address under another id", testWorker("c", "h1", "h1:1"), nil, "the all-reduce address h1:1 of worker c"},
		{"id of one and address of another", testWorker("a", "h1", "h2:1"), nil, "the worker id a of"},
	} {
		same, err := tr.Conflict(c.w)
		if same != c.same || (err == nil) != (c.want == "") || err != nil && !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: session %v, error %v; want %v and %q", c.name, same, err, c.same, c.want)
		}
	}
}

// Machines on different private networks may have the same address, and even the same name.
func TestSharedAddress(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	a, b, c := testWorker("a", "h", "ip:1"), testWorker("b", "other", "ip:1"), testWorker("c", "h", "ip:1")
	c.Origin = "192.0.2.1"
	for i, w := range []*Worker{a, b, c} {
		if _, err := tr.Conflict(w); err != nil {
			t.Fatal(err)
		}
		if tr.Add(w); tr.Member(a).Relayed != (i > 0) {
			t.Errorf("with %d workers at the address, got %v", i+1, tr.Member(a))
		}
	}
	tr.Remove(b)
	if tr.Remove(c); tr.Member(a).Relayed {
		t.Error("a worker is relayed after the others have left")
	}
}

func TestReadyIsSorted(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	workers := map[string]*Worker{}
	for _, id := range []string{"d", "a", "c", "b"} {
		workers[id] = testWorker(id, "h", "h:"+id)
		tr.Add(workers[id])
		tr.Admit(workers[id])
	}
	if got := namesOf(tr.ready); !slices.Equal(got, []string{"a", "b", "c", "d"}) {
		t.Errorf("ready are %v, want a to d", got)
	}
	tr.Remove(workers["b"])
	tr.Remove(workers["b"]) // The call is idempotent.
	again := testWorker("a", "h", "h:a")
	tr.Remove(again) // This is not the current session of a.
	if got := namesOf(tr.ready); !slices.Equal(got, []string{"a", "c", "d"}) || !tr.Has(workers["a"]) || tr.Has(again) {
		t.Errorf("ready are %v, want a, c and d", got)
	}
	workers["a"].Numerics, workers["a"].Speed = "x", 5
	tr.Reset()
	if a := workers["a"]; len(tr.ready) > 0 || a.IsReady() || a.Numerics != "" || a.Speed != 0 || !tr.Has(a) {
		t.Errorf("after the job %d are ready and a is %+v, want it connected and unknown", len(tr.ready), a)
	}
}

func TestAvailableFallsBackToQuarantined(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	now := time.Unix(1000, 0)
	for id, change := range map[string]func(*Worker){
		"a": func(*Worker) {},
		"b": func(w *Worker) { w.state = Suspended },
		"c": func(w *Worker) { w.quarantinedUntil = now.Add(time.Second) },
		"d": func(w *Worker) { w.quarantinedUntil = now },
	} {
		w := testWorker(id, "h", "h:"+id)
		tr.Add(w)
		tr.Admit(w)
		w.state = Ready
		change(w)
	}
	for _, c := range []struct {
		required int
		want     []string
	}{
		{1, []string{"a", "d"}},
		{2, []string{"a", "d"}},
		{3, []string{"a", "c", "d"}},
		{9, []string{"a", "c", "d"}},
	} {
		if got := namesOf(available(tr.ready, now, c.required)); !slices.Equal(got, c.want) {
			t.Errorf("with at least %d wanted, available are %v, want %v", c.required, got, c.want)
		}
	}
}

func TestSilent(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	for id, heard := range map[string]int64{"a": 10, "b": 30, "c": 20} {
		w := testWorker(id, "h", "h:"+id)
		w.Touch(time.Unix(heard, 0))
		tr.Add(w)
	}
	if got := namesOf(tr.Silent(time.Unix(25, 0))); !slices.Equal(got, []string{"a", "c"}) {
		t.Errorf("silent are %v, want a and c", got)
	}
}

func TestThroughputDampsOutliers(t *testing.T) {
	var p Throughput
	for range 5 {
		p.Measure(300, time.Second)
	}
	if p.Speed != 300 {
		t.Fatalf("speed %v, want 300", p.Speed)
	}
	p.Measure(100, time.Second)
	if p.Speed < 200 {
		t.Errorf("after one slow step the speed is %v, want it to move by less than half", p.Speed)
	}
	p.Measure(100, time.Second)
	if p.Speed != 100 {
		t.Errorf("after two slow steps the speed is %v, want 100", p.Speed)
	}
	p.Measure(300, time.Second)
	p.Measure(300, time.Second)
	if p.Speed != 300 {
		t.Errorf("after two fast steps the speed is %v, want 300", p.Speed)
	}
	p.Provisional = true
	if p.Measure(50, time.Second); p.Speed != 50 || p.Provisional {
		t.Errorf("after a measurement in place of a rough one the speed is %v, want 50", p.Speed)
	}
	if p.Measure(0, 0); !(p.Speed > 0) {
		t.Errorf("speed %v, want a positive one", p.Speed)
	}
}

// Workers from a crash-looping host are quarantined, regardless of their IDs.
func TestCrashLoopQuarantine(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	var quarantined []bool
	for i := range 4 {
		w := testWorker(fmt.Sprint("crashes-", i), "h", fmt.Sprintf("10.0.0.1:%d", i))
		tr.Add(w)
		tr.Admit(w)
		quarantined = append(quarantined, !w.quarantinedUntil.IsZero())
		tr.RecordExit(w)
		tr.Remove(w)
	}
	if want := []bool{false, false, true, true}; !slices.Equal(quarantined, want) {
		t.Errorf("the first workers are quarantined: %v, want %v", quarantined, want)
	}
	other := testWorker("other", "h", "10.0.0.2:1")
	if tr.Admit(other); !other.quarantinedUntil.IsZero() {
		t.Error("a worker of another machine is quarantined")
	}
	if backoff(1) != minQuarantine || backoff(2) != 2*minQuarantine || backoff(1000) != maxQuarantine {
		t.Errorf("backoffs of %v, %v and %v", backoff(1), backoff(2), backoff(1000))
	}
}

// Only the worker that repeatedly breaks the group is quarantined.
func TestQuarantineSuspects(t *testing.T) {
	type failure struct{ Reporter, Peer int } // Peer is -1 if no neighbor is named.
	for name, c := range map[string]struct {
		groups [][]failure // The reports from each failed group.
		want   int         // The worker to be quarantined.
	}{
		"two name it":                   {[][]failure{{{0, 1}, {2, 1}}}, 1},
		"two name it, and it names one": {[][]failure{{{1, 0}, {0, 1}, {2, 1}}}, 1},
		"it fails alone":                {[][]failure{{{2, -1}}}, 2},
		"it names one after the other":  {[][]failure{{{0, 1}}, {{0, 2}}, {{0, 3}}}, 0},
		"one after the other names it":  {[][]failure{{{3, 0}}, {{2, 0}}}, 0},
		"of two that fail, the newer":   {[][]failure{{{1, 2}}}, 2},
		"of two that fail, again":       {[][]failure{{{2, 1}}}, 2},
		"unknown peer":                  {[][]failure{{{1, 99}}}, 1},
		"one that has left explains it": {[][]failure{{{1, 4}, {4, 1}}}, -1},
	} {
		t.Run(name, func(t *testing.T) {
			tr, start := New(slog.New(slog.DiscardHandler)), time.Now()
			var ranks []*Worker
			for i := range 5 {
				w := testWorker(fmt.Sprint(i), "h", fmt.Sprint("h:", i))
				tr.Add(w)
				tr.Admit(w)
				w.readyAt = start.Add(time.Duration(i))
				ranks = append(ranks, w)
			}
			tr.Remove(ranks[4])
			for _, group := range c.groups {
				for _, w := range ranks {
					w.quarantinedUntil = time.Time{}
				}
				var reports []FailureReport
				for _, k := range group {
					report := FailureReport{Reporter: ranks[k.Reporter], Reason: "failed"}
					if k.Peer >= 0 && k.Peer < len(ranks) {
						report.Peer = ranks[k.Peer]
					}
					reports = append(reports, report)
				}
				tr.QuarantineSuspects(reports, false)
			}
			for i, w := range ranks {
				if quarantined := w.quarantinedUntil.After(start); quarantined != (i == c.want) {
					t.Errorf("worker %d is quarantined: %v", i, quarantined)
				}
			}
		})
	}
}

func TestStateTransitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := New(slog.New(slog.DiscardHandler))
		peer, w := testWorker("a", "h", "h:1"), testWorker("b", "h", "h:2")
		tr.Add(peer)
		tr.Admit(peer)
		wait := func() { time.Sleep(maxQuarantine); tr.Tick(time.Now()) }
		for i, step := range []struct {
			do   func()
			want State
		}{
			{func() { tr.Add(w) }, Loading},
			{func() { tr.Admit(w) }, Probing},
			{func() { tr.RecordProbe(peer, w.ID, "refused") }, Unreachable},
			{wait, Probing},
			{wait, Ready},
			{func() { w.Suspend(Workload{}) }, Suspended},
			{func() { w.Resume(&coordpb.Suspended{}) }, Quarantined},
			{wait, Ready},
			{func() { tr.Reject(w, "wrong model") }, Incompatible},
			{tr.Reset, Loading},
		} {
			step.do()
			if got := w.State(time.Now()); got != step.want {
				t.Fatalf("transition %d: got %v, want %v", i, got, step.want)
			}
		}
	})
}
