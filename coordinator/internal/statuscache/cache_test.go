package statuscache

import (
	"testing"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestCacheKeepsEventsInOrder(t *testing.T) {
	var c Cache
	for i := range maxEvents + 10 {
		c.AddEvent(&coordpb.ClusterEvent{Step: int64(i)})
	}
	_, all := c.Read(0)
	if len(all) != maxEvents || all[0].Step != 10 {
		t.Fatalf("%d events from step %d, want the last %d", len(all), all[0].Step, maxEvents)
	}
	for i, e := range all[1:] {
		if e.Time <= all[i].Time {
			t.Fatalf("event %d at %d after one at %d, want it later", i+1, e.Time, all[i].Time)
		}
	}
	if _, rest := c.Read(all[maxEvents-3].Time); len(rest) != 2 || rest[1] != all[maxEvents-1] {
		t.Errorf("%d events after the third last, want 2", len(rest))
	}
}
