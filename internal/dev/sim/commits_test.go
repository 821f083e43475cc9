package sim

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// fastSite has steps of 10 ms, and log appends of up to 40 ms.
func fastSite() site {
	return site{
		replicas: 3, workers: 1, batch: 1, steps: 150, slowSync: 40 * time.Millisecond,
		exampleTime: func(string) time.Duration { return 10 * time.Millisecond },
	}
}

func TestSlowDiskDoesNotSetThePace(t *testing.T) {
	run := fastSite().run(t)
	require.Len(t, run.steps, 150)
	assert.Less(t, run.stepTime(20), 0.013)
}

// When the leader fails, one entry is in flight and several steps wait for the next.
func TestFailoverWithGroupedCommits(t *testing.T) {
	testutil.Extended(t)
	want := fastSite().run(t)
	for _, kind := range []Kind{Crash, PowerLoss, Stop, Partition, DiskError, HungDisk} {
		t.Run(fmt.Sprint(kind), func(t *testing.T) {
			s := fastSite()
			s.faults = []Fault{{At: want.commits[75], For: 20 * time.Second, Kind: kind, Host: Leader}}
			run := s.run(t)
			assert.Greater(t, run.generations(), 1)
			require.Len(t, run.steps, s.steps)
			assert.Equal(t, want.last().StateDigest, run.last().StateDigest)
		})
	}
}
