package tracker

import (
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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
	a := testWorker("a", "h1", "h1:1")
	b := testWorker("b", "h2", "h2:3")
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
		{"the same process on another network", testWorker("a", "h1", "[2001:db8::7]:1"), a, ""},
		{"its id from another host", testWorker("a", "h3", "h3:1"), nil, "the worker id a of"},
		{"its id at another port", testWorker("a", "h1", "h1:2"), nil, "the worker id a of"},
		{"its address under another id", testWorker("c", "h1", "h1:1"), nil, "the all-reduce address h1:1 of worker c"},
		{"id of one and address of another", testWorker("a", "h1", "h2:3"), nil, "the worker id a of"},
	} {
		same, err := tr.Conflict(c.w)
		assert.Same(t, c.same, same, c.name)
		require.Equalf(t, c.want == "", err == nil, "%s, error %v; %q", c.name, err, c.want)
		if err != nil {
			assert.ErrorContains(t, err, c.want, c.name)
		}
	}
}

// Machines on different private networks may have the same address, and even the same name.
func TestSharedAddress(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	a := testWorker("a", "h", "ip:1")
	b := testWorker("b", "other", "ip:1")
	c := testWorker("c", "h", "ip:1")
	c.Origin = "192.0.2.1"

	for i, w := range []*Worker{a, b, c} {
		_, err := tr.Conflict(w)
		require.NoError(t, err)
		tr.Add(w)
		assert.Equalf(t, i > 0, tr.Member(a).Relayed, "with %d workers at the address, got %v", i+1, tr.Member(a))
	}

	tr.Remove(b)
	tr.Remove(c)
	assert.False(t, tr.Member(a).Relayed, "a worker is relayed after the others have left")
}

func TestReadyIsSorted(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	workers := map[string]*Worker{}
	for _, id := range []string{"d", "a", "c", "b"} {
		workers[id] = testWorker(id, "h", "h:"+id)
		tr.Add(workers[id])
		tr.Admit(workers[id])
	}
	assert.Equal(t, []string{"a", "b", "c", "d"}, namesOf(tr.ready))

	tr.Remove(workers["b"])
	tr.Remove(workers["b"]) // The call is idempotent.
	again := testWorker("a", "h", "h:a")
	tr.Remove(again) // This is not the current session of a.
	assert.Equal(t, []string{"a", "c", "d"}, namesOf(tr.ready))
	assert.True(t, tr.Has(workers["a"]))
	assert.False(t, tr.Has(again))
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
		assert.Equalf(t, c.want, namesOf(available(tr.ready, now, c.required)), "with at least %d wanted", c.required)
	}
}

func TestSilent(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	for id, heard := range map[string]int64{"a": 10, "b": 30, "c": 20} {
		w := testWorker(id, "h", "h:"+id)
		w.Touch(time.Unix(heard, 0))
		tr.Add(w)
	}
	assert.Equal(t, []string{"a", "c"}, namesOf(tr.Silent(time.Unix(25, 0))))
}

// Without a monotonic reading, setting the leader's clock forward would time out every worker.
func TestLastHeardIsMonotonic(t *testing.T) {
	w := testWorker("a", "h", "h:a")
	now := time.Now()
	w.Touch(now)
	assert.Equal(t, now.String(), w.LastHeard().String())
}

func TestThroughputDampsOutliers(t *testing.T) {
	var p Throughput
	for range 5 {
		p.Measure(300, time.Second)
	}
	require.Equal(t, 300.0, p.Speed)

	p.Measure(100, time.Second)
	assert.GreaterOrEqualf(t, p.Speed, 200.0,
		"after one slow step the speed is %v, want it to move by less than half", p.Speed)

	p.Measure(100, time.Second)
	assert.Equalf(t, 100.0, p.Speed, "after two slow steps the speed is %v", p.Speed)

	p.Measure(300, time.Second)
	p.Measure(300, time.Second)
	assert.Equalf(t, 300.0, p.Speed, "after two fast steps the speed is %v", p.Speed)

	p.Provisional = true
	p.Measure(50, time.Second)
	assert.Equal(t, 50.0, p.Speed)
	assert.False(t, p.Provisional)

	p.Measure(0, 0)
	assert.Positive(t, p.Speed)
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
	assert.Equal(t, []bool{false, false, true, true}, quarantined, "the first workers are quarantined")

	other := testWorker("other", "h", "10.0.0.2:1")
	tr.Admit(other)
	assert.True(t, other.quarantinedUntil.IsZero(), "a worker of another machine is quarantined")
	assert.Equal(t, minQuarantine, backoff(1))
	assert.Equal(t, 2*minQuarantine, backoff(2))
	assert.Equal(t, maxQuarantine, backoff(1000))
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
			tr := New(slog.New(slog.DiscardHandler))
			start := time.Now()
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
				assert.Equalf(t, i == c.want, w.quarantinedUntil.After(start), "worker %d is quarantined", i)
			}
		})
	}
}

func TestStateTransitions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		tr := New(slog.New(slog.DiscardHandler))
		peer := testWorker("a", "h", "h:1")
		w := testWorker("b", "h", "h:2")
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
		} {
			step.do()
			require.Equalf(t, step.want, w.State(time.Now()), "transition %d", i)
		}
	})
}

// A worker that claims the ID, host and address of another affects it in no way, whichever is
// first.
func TestClaimedID(t *testing.T) {
	tr := New(slog.New(slog.DiscardHandler))
	join := func(id, key string) (w, replaced *Worker) {
		w = testWorker(id, "h", "h:1")
		w.Key = key
		replaced, err := tr.Conflict(w)
		require.NoError(t, err)
		if replaced != nil {
			tr.Remove(replaced)
		}
		tr.Add(w)
		return w, replaced
	}

	first, _ := join("a", "key1")
	join("a~key2", "key3")
	second, replaced := join("a", "key2")
	assert.Nil(t, replaced)
	assert.True(t, tr.Has(first))
	assert.False(t, tr.Member(first).Relayed)
	assert.Equal(t, "a~key2~2", second.ID)
	assert.NotEqual(t, first.Identity(), second.Identity())

	_, replaced = join("a", "key2")
	assert.Same(t, second, replaced, "a reconnect")
}

func TestRetryReplacesSpeed(t *testing.T) {
	var p Throughput
	p.Measure(100, 10*time.Second)
	p.Retrying = true
	p.Measure(100, time.Second)
	assert.Equal(t, 100.0, p.Speed)
	assert.False(t, p.Retrying)
}
