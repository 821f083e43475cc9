package allreduce

import (
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/checksum"
)

// Traces balance for every member. They match on every link, except where a message was corrupted.
func TestTrace(t *testing.T) {
	forEachSchedule(t, func(t *testing.T, config func(*Config)) {
		for _, corrupted := range []Phase{0, Reduce, Gather} {
			const size, faulty = 4, 2
			c := newCluster(t, size, config)
			c.nodes[faulty].config.Corrupt = func(phase Phase) bool { return phase != 0 && phase == corrupted }
			traces, addends := tracedSums(t, c)

			var total checksum.Sum
			mismatches := 0
			for rank, trace := range traces {
				total = total.Plus(addends[rank])
				balance := trace.Total
				for peer, f := range trace.Flows {
					balance = balance.Plus(f.ReduceSent).Minus(f.ReduceReceived).Minus(f.GatherReceived)
					far := traces[peer].Flows[Rank(rank)]
					if f.ReduceSent != far.ReduceReceived || f.GatherSent != far.GatherReceived {
						assert.Equal(t, faulty, rank, "the sender of a mismatch")
						mismatches++
					}
				}
				assert.Equalf(t, addends[rank], balance, "rank %d", rank)
			}

			assert.Equal(t, corrupted != 0, mismatches > 0)
			assert.Equal(t, corrupted == 0, traces[faulty+1].Total == total)
			assert.Equal(t, corrupted != Gather, traces[faulty+1].Digest == traces[faulty].Digest)
		}
	})
}

// BenchmarkChecksum measures one pass over the gradient of T5-Large's prompt.
func BenchmarkChecksum(b *testing.B) {
	acc := NewAccumulator(11_240)
	for b.Loop() {
		acc.Checksum(checksum.Key{}, 0)
	}
}

// tracedSums runs two all-reduces, and returns each member's trace and the checksum of its addends.
func tracedSums(t *testing.T, c *cluster) ([]*Trace, []checksum.Sum) {
	ctx := testContext(t)
	groups := c.join(ctx, 1)
	traces := make([]*Trace, len(groups))
	addends := make([]checksum.Sum, len(groups))
	c.each(func(i int) error {
		random := rand.New(rand.NewPCG(1, uint64(i)))
		traces[i] = NewTrace([32]byte{1})
		for pass := range Pass(2) {
			values := make([]float32, 301)
			for j := range values {
				values[j] = float32(random.NormFloat64())
			}
			values[0] = 0x1.8p-97 // This one is rounded.

			acc := NewAccumulator(len(values))
			assert.NoError(t, acc.Add(0, values, Limit(len(groups))))
			addends[i] = addends[i].Plus(ChecksumOf(traces[i].Key(), values))
			if err := groups[i].AllReduceTraced(ctx, 1, pass, acc, traces[i]); err != nil {
				return err
			}
		}
		return nil
	})
	return traces, addends
}
