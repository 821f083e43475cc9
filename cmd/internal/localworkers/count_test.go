package localworkers

import (
	"math"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestCount(t *testing.T) {
	const gib, base, large = 1 << 30, 223e6, 738e6
	for _, c := range []struct {
		name    string
		machine Machine
		demand  Demand
		want    int
	}{
		{"one core", Machine{1, 64 * gib}, Demand{16, base, false}, 1},
		{"limited by the cores", Machine{16, 64 * gib}, Demand{16, base, false}, 8},
		{"limited by the batch", Machine{16, 64 * gib}, Demand{2, base, false}, 2},
		{"192 cores", Machine{192, 1024 * gib}, Demand{16, large, false}, 16},
		{"limited by the memory", Machine{16, 8 * gib}, Demand{16, base, false}, 3},
		{"a larger model", Machine{192, 16 * gib}, Demand{16, large, false}, 3},
		{"full fine-tuning", Machine{16, 32 * gib}, Demand{16, base, true}, 2},
		{"too little memory", Machine{16, gib}, Demand{16, large, false}, 1},
		{"unknown memory", Machine{16, math.MaxInt64}, Demand{16, large, false}, 8},
	} {
		assert.Equal(t, c.want, c.machine.Count(c.demand), c.name)
	}
}

// A worker that fine-tunes T5-Small has a measured peak of 3,913 to 4,464 MiB.
func TestMemoryOfFineTuning(t *testing.T) {
	mib := Demand{Parameters: 60_506_624, FineTunes: true}.workerMemory() >> 20
	assert.GreaterOrEqual(t, mib, int64(3913))
	assert.LessOrEqual(t, mib, int64(4464))
}

func TestWorkersShareAllCores(t *testing.T) {
	for _, c := range []struct {
		cores int
		want  []int
	}{
		{1, []int{1}},
		{1, []int{1, 1}},
		{16, []int{8, 8}},
		{16, []int{6, 5, 5}},
		{192, []int{39, 39, 38, 38, 38}},
	} {
		for i, want := range c.want {
			assert.Equalf(t, want, threadsOf(i, len(c.want), c.cores), "worker %d on %d cores", i, c.cores)
		}
	}
}
