package leader

import (
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestLargePlansAreSplit(t *testing.T) {
	example := &coordpb.Example{Id: string(make([]byte, 10<<20))}
	var all []*coordpb.MicroBatch
	for i := range 12 {
		all = append(all, &coordpb.MicroBatch{Index: int32(i), Examples: []*coordpb.Example{example}})
	}
	var shard, audit []*coordpb.MicroBatch
	list := planMessages(&coordpb.Plan{Step: 1, Shard: all[:8], Audit: all[8:]}, 1<<30)
	for i, m := range list {
		p, last := m.GetPlan(), i == len(list)-1
		if proto.Size(m) > coordpb.MaxMessage || p.Continued == last || last && p.Step != 1 {
			t.Errorf("message %d of %d has %d bytes, step %d and continued=%v",
				i, len(list), proto.Size(m), p.Step, p.Continued)
		}
		shard, audit = append(shard, p.Shard...), append(audit, p.Audit...)
	}
	if !slices.Equal(shard, all[:8]) || !slices.Equal(audit, all[8:]) {
		t.Errorf("got %d and %d micro-batches, want 8 and 4 in their order", len(shard), len(audit))
	}
}
