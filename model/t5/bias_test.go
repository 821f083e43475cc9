package t5

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/model/nn"
)

// TestBuckets compares with T5Attention._relative_position_bucket of Transformers, as runs of
// distances that share a bucket.
func TestBuckets(t *testing.T) {
	var golden []struct {
		Buckets, MaxDistance int
		Bidirectional        bool
		Lo, Hi               int
		Runs                 [][2]int // first distance, bucket
	}
	readJSON(t, "testdata/buckets.json", &golden)
	require.NotEmpty(t, golden, "testdata/buckets.json is empty")

	for _, g := range golden {
		var want int
		buckets := nn.Buckets{Count: g.Buckets, MaxDistance: g.MaxDistance, Bidirectional: g.Bidirectional}
		runs := g.Runs
		for d := g.Lo; d <= g.Hi; d++ {
			if len(runs) > 0 && runs[0][0] == d {
				want = runs[0][1]
				runs = runs[1:]
			}
			assert.Equalf(t, want, buckets.Of(d),
				"%d buckets to distance %d, bidirectional %v: distance %d", g.Buckets, g.MaxDistance, g.Bidirectional,
				d)

			// Expand keeps distances up to maxDistance and repeats the ends.
			end := max(min(d, g.MaxDistance), -g.MaxDistance)
			assert.Equalf(t, want, buckets.Of(end),
				"%d buckets to distance %d: distance %d, its end %d", g.Buckets, g.MaxDistance, d, end)
		}
	}
}
