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

// The trace of a repeated step replaces that of the abandoned attempt.
func TestCacheKeepsEachStepOnce(t *testing.T) {
	var c Cache
	for i := range maxTraces + 10 {
		c.AddTrace(&coordpb.StepTrace{Job: "1", Step: int64(i)})
	}
	c.MarkCommitted("1", maxTraces+7)
	last := c.traces[len(c.traces)-1]
	for step := range int64(2) {
		c.AddTrace(&coordpb.StepTrace{Job: "1", Step: maxTraces + 8 + step, Generation: 2})
	}
	c.AddTrace(&coordpb.StepTrace{Job: "2", Step: 1})
	c.MarkCommitted("2", 1)
	if last.Committed != 0 || len(c.traces) != maxTraces {
		t.Fatalf("%d steps, and one that is not committed is at %d", len(c.traces), last.Committed)
	}
	for i, s := range c.traces[:maxTraces-1] {
		want := int64(i + 11) // The second job's trace has evicted one.
		committed := want < maxTraces+8
		if s.Step != want || (s.Committed > 0) != committed || (s.Generation == 2) != !committed {
			t.Errorf("%v, want step %d, committed %v", s, want, committed)
		}
	}
}
