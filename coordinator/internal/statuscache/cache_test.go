package statuscache

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestCacheKeepsEventsInOrder(t *testing.T) {
	var c Cache
	for i := range maxEvents + 10 {
		c.AddEvent(&coordpb.ClusterEvent{Step: int64(i)})
	}
	_, all := c.Read(0)
	require.Len(t, all, maxEvents)
	require.Equal(t, int64(10), all[0].Step)

	for i, e := range all[1:] {
		require.Greaterf(t, e.Time, all[i].Time, "event %d", i+1)
	}
	_, rest := c.Read(all[maxEvents-3].Time)
	require.Len(t, rest, 2)
	assert.Same(t, all[maxEvents-1], rest[1])
}

func TestStaleFor(t *testing.T) {
	for _, test := range []struct{ step, waited, want time.Duration }{
		{time.Millisecond, 10 * time.Second, 0},
		{time.Millisecond, 11 * time.Second, 11 * time.Second},
		{time.Minute, 3 * time.Minute, 0},
		{time.Minute, 4 * time.Minute, 4 * time.Minute},
	} {
		synctest.Test(t, func(t *testing.T) {
			var c Cache
			c.LastStep.Store(time.Now())
			time.Sleep(test.waited)
			assert.Equalf(t, test.want, c.StaleFor(test.step), "%+v", test)
		})
	}
}
