package statuscache

import (
	"testing"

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
