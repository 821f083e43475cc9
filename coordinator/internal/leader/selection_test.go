package leader

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/tracker"
	"github.com/dptune/dpt/internal/steptime"
)

// setLink replaces the measurements between w and the members.
func (f *fleet) setLink(w *tracker.Worker, link steptime.Link) {
	for _, peer := range f.leader.run.gen.ranks {
		if peer != w {
			w.AddLinkSample(peer, link)
			w.AddLinkSample(peer, link)
		}
	}
}

// measuredFleet returns a fleet whose workers take 300 ms for their one micro-batch.
func measuredFleet(t *testing.T, workers int) *fleet {
	f := newFleet(t, workers)
	f.leader.cfg.MinNodes = 1
	run := f.leader.run
	run.timing = timing{steps: 1, tokens: 300 * float64(workers), step: 0.33, compute: 0.3, allReduce: 0.02}
	run.gen.completed = 1
	for _, w := range f.sessions {
		w.Measure(1000, time.Second)
	}
	return f
}

// A bad measurement of a member's link removes it only if the all-reduce is slow too.
func TestDisturbedMeasurementKeepsAMember(t *testing.T) {
	for observed, want := range map[time.Duration]bool{time.Millisecond: false, time.Second: true} {
		f := measuredFleet(t, 4)
		g := f.leader.run.gen
		f.setLink(f.sessions[0], steptime.Link{RoundTrip: time.Second, Up: 1e9, Down: 1e9})
		for range 20 {
			g.reduces.add(observed)
			g.review(true)
		}
		assert.Equalf(t, want, g.regroup, "the all-reduce takes %v", observed)
	}
}

func TestRegroupingGivesItsReason(t *testing.T) {
	reasonOf := func(g *generation) string {
		for range 20 {
			g.review(true)
		}
		return g.regroupReason
	}

	t.Run("a preference", func(t *testing.T) {
		f := measuredFleet(t, 2)
		f.setLink(f.sessions[0], steptime.Link{Up: 1e9, Down: 1e9})
		g := f.leader.run.gen
		g.algorithm = steptime.Direct
		assert.Equal(t, "the ring all-reduce has become about as fast as the direct one", reasonOf(g))
	})

	t.Run("a gain", func(t *testing.T) {
		f := measuredFleet(t, 2)
		f.setLink(f.sessions[0], steptime.Link{RoundTrip: 2 * time.Second, Up: 1e9, Down: 1e9})
		assert.Regexp(t, "^a single worker should take 600ms per step instead of ", reasonOf(f.leader.run.gen))
	})
}

func TestStatusExplainsSpares(t *testing.T) {
	fast := steptime.Link{Up: 1e9, Down: 1e9}
	narrow := steptime.Link{RoundTrip: 40 * time.Millisecond, Up: 12_500, Down: 1.25e6}
	for want, test := range map[string]struct {
		link steptime.Link
		took time.Duration // The time for 1,000 tokens.
	}{
		`^every micro-batch has a worker \(2 per step\)$`:                             {fast, time.Second},
		`^it computes 10.0 times slower than the group$`:                              {fast, 10 * time.Second},
		`^its link \(40.0 ms round trip, 0.1 Mbit/s up, 10.0 Mbit/s down\) would add`: {narrow, time.Second},
	} {
		f := measuredFleet(t, 2)
		f.connect(2, f.ready("n"))
		f.setLink(f.sessions[2], test.link)
		f.sessions[2].Measure(1000, test.took)

		g := f.leader.run.gen
		require.Equal(t, f.sessions[2:], g.spareWorkers())
		assert.Regexp(t, want, g.whySpare(f.sessions[2]))
	}
}

func TestBottleneck(t *testing.T) {
	g := measuredFleet(t, 2).leader.run.gen
	assert.Equal(t, "the computation of one micro-batch "+
		"(a step takes 300ms to compute, 20ms for the ring all-reduce, 10ms to update and commit)",
		g.describeBottleneck())

	g.run.timing = timing{step: 1.3, compute: 0.3, allReduce: 1}
	assert.Regexp(t, "^the network ", g.describeBottleneck())

	g.run.timing = timing{step: 1.3, compute: 0.3}
	assert.Regexp(t, "^updates and commits ", g.describeBottleneck())

	alone := measuredFleet(t, 1).leader.run.gen
	assert.NotContains(t, alone.describeBottleneck(), "all-reduce")
}

// A worker that claims to be receiving data cannot delay a step indefinitely.
func TestTransfersExtendDeadlinesForALimitedTime(t *testing.T) {
	f := newFleet(t, 2)
	f.leader.cfg.MinNodes = 1
	g := f.leader.run.gen
	f.send(f.sessions[0], progress((<-f.sessions[0].Outbox).GetPlan()))
	reports := g.steps[1]

	for _, test := range []struct {
		waited    time.Duration
		suspended bool
	}{{0, false}, {time.Hour, true}} {
		reports.sent = time.Now().Add(-time.Minute - test.waited)
		reports.waitingSince = time.Now().Add(-test.waited)
		g.run.lastStep = reports.sent
		f.sessions[1].Measure(1e6, time.Second)
		f.sessions[1].Heartbeat(&coordpb.Heartbeat{Receiving: true})

		g.checkStragglers(f.sessions[1].LastTransfer())
		assert.Equalf(t, test.suspended, slices.ContainsFunc(f.sessions, isSuspended), "after %v", test.waited)
	}
}
