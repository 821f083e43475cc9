package sweep

import (
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
)

// contestGrid has nine learning rates of dpt and one of pt on two tasks, with two seeds.
func contestGrid(t *testing.T) Grid {
	g := Grid{
		Preset:   "custom",
		Models:   []string{""},
		Tasks:    []string{"rte", "cb"},
		Variants: []Variant{dpt, pt},
		Shots:    []int{0},
		Seeds:    []uint64{1, 2},
	}

	share(t, &g, resolver.Request{Epochs: 20})
	rates := []Rate{{"pt", 0.3}}
	for i := range 9 {
		rates = append(rates, Rate{"dpt", float64(i+1) / 10})
	}

	g.VaryLearningRates(rates)
	return g
}

// contestScore is best for rte at a learning rate of 0.4 and for cb at 0.7. Seeds 1 and 2 are far
// apart, and more epochs always help.
func contestScore(s job.Settings) float64 {
	best := map[string]float64{"rte": 0.4, "cb": 0.7}[s.Task]
	return 60 - 10*math.Abs(s.LR-best) + 5*float64(s.Seed) + float64(s.Epochs)/100
}

// runShard runs one shard of g below root and returns the number of jobs that it submitted.
func runShard(t *testing.T, g Grid, s Shard, root string) int {
	t.Helper()
	g.Shard = s
	require.NoError(t, WriteGrid(s.Dir(root), g))
	q := &fakeQueue{score: contestScore}
	require.NoError(t, runSweep(t, q, g, "", s.Dir(root)))
	assert.Lenf(t, q.jobs, g.Total(), "shard %v submitted %d jobs", s, len(q.jobs))

	return len(q.jobs)
}

// Shards run every job once and merge into the results of the unsharded sweep.
func TestShardsMerge(t *testing.T) {
	t.Parallel()
	g := contestGrid(t)
	whole := t.TempDir()
	sharded := t.TempDir()
	runShard(t, g, Shard{}, whole)
	wantGrid, want, err := Load(whole)
	require.NoError(t, err)

	// The second pass repeats all runs.
	for _, count := range []int{3, 5} {
		jobs := 0
		for i := range count {
			jobs += runShard(t, g, Shard{i, count}, sharded)
		}
		gotGrid, got, err := Load(sharded)
		require.NoErrorf(t, err, "%d shards", count)
		require.Equalf(t, g.Total(), jobs, "%d shards", count)
		require.Equalf(t, wantGrid, gotGrid, "%d shards", count)
		assert.Truef(t,
			slices.EqualFunc(got, want, func(a, b Result) bool { return a.Key == b.Key && a.Score == b.Score }),
			"%d shards: got results %v, want %v", count, got, want)
	}
}

func TestMissingAndMismatchedShards(t *testing.T) {
	t.Parallel()
	g := contestGrid(t)
	dir := t.TempDir()
	jobs := runShard(t, g, Shard{1, 2}, dir)
	got, results, err := Load(dir)
	require.NoError(t, err)
	assert.Len(t, results, jobs)
	assert.Equal(t, g.Total(), got.Total())

	share(t, &g, resolver.Request{Epochs: 21})
	runShard(t, g, Shard{0, 2}, dir)
	_, _, err = Load(dir)
	assert.ErrorContains(t, err, "different sweeps", "want one about different sweeps")
}

func TestParseShard(t *testing.T) {
	s, err := ParseShard("3/4")
	require.NoError(t, err)
	assert.Equal(t, Shard{3, 4}, s)
	assert.Equal(t, "table1.", JobPrefix(s.Dir("runs/table1")), "want that of the sweep")

	for _, text := range []string{"", "1", "/4", "4/4", "-1/4", "0/0", "1/2/3"} {
		_, err := ParseShard(text)
		assert.Errorf(t, err, "shard %q was accepted", text)
	}
}
