package leader

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"google.golang.org/protobuf/proto"

	"github.com/dptune/dpt/coordinator/coordpb"
)

func TestLargePlansAreSplit(t *testing.T) {
	example := &coordpb.Example{Id: string(make([]byte, 10<<20))}
	var all []*coordpb.MicroBatch
	for i := range 12 {
		all = append(all, &coordpb.MicroBatch{Index: int32(i), Examples: []*coordpb.Example{example}})
	}

	var shard []*coordpb.MicroBatch
	list := planMessages(&coordpb.Plan{Step: 1, Shard: all}, 1<<30)
	for i, m := range list {
		p := m.GetPlan()
		last := i == len(list)-1
		assert.LessOrEqualf(t, proto.Size(m), coordpb.MaxMessage, "message %d of %d", i, len(list))
		assert.NotEqualf(t, last, p.Continued, "message %d of %d", i, len(list))
		if last {
			assert.Equalf(t, int64(1), p.Step, "message %d of %d", i, len(list))
		}

		shard = append(shard, p.Shard...)
	}

	assert.Truef(t, slices.Equal(shard, all), "got %d micro-batches, want 12 in order", len(shard))
}
