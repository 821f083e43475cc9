package allreduce

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestMeasure(t *testing.T) {
	noLeaks(t)
	c := newCluster(t, 2, nil)
	m, err := c.nodes[0].Measure(testContext(t), c.members[1])
	require.NoError(t, err)
	assert.Positive(t, m.RoundTrip)
	assert.Positive(t, m.Up)
	assert.Positive(t, m.Down)

	require.NoError(t, c.nodes[1].Close())
	_, err = c.nodes[0].Measure(testContext(t), c.members[1])
	assert.Error(t, err)
}

func TestBandwidth(t *testing.T) {
	const roundTrip = 10 * time.Millisecond
	for name, test := range map[string]struct {
		rate     float64 // Bytes per second.
		burst    int     // Bytes that pass without delay.
		delayed  int     // The size of a transfer that takes a second longer.
		maxBytes int
	}{
		"fast":                 {rate: 1e8, maxBytes: 2 * maxPayload},
		"slow":                 {rate: 1e5, maxBytes: 3 * minPayload},
		"slow, with a burst":   {rate: 1e5, burst: 32 << 10, maxBytes: 7 * minPayload},
		"the first one stalls": {rate: 1e8, delayed: minPayload, maxBytes: 2 * maxPayload},
		"the last one stalls":  {rate: 1e8, delayed: maxPayload, maxBytes: 2 * maxPayload},
	} {
		t.Run(name, func(t *testing.T) {
			sent := 0
			got, err := bandwidth(roundTrip, func(size int) (time.Duration, error) {
				sent += size
				seconds := float64(min(size, max(0, sent-test.burst))) / test.rate
				if size == test.delayed {
					seconds++
				}
				return roundTrip + time.Duration(seconds*float64(time.Second)), nil
			})
			require.NoError(t, err)
			assert.GreaterOrEqual(t, got, 0.99*test.rate)
			assert.LessOrEqual(t, got, 2.01*test.rate)
			assert.LessOrEqual(t, sent, test.maxBytes)
		})
	}
}
