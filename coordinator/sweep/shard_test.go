package sweep

import (
	"math"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/job"
)

// contestGrid has nine learning rates of dpt and one of pt on two tasks, with two seeds.
func contestGrid() Grid {
	g := Grid{
		Preset:   "custom",
		Models:   []string{""},
		Tasks:    []string{"rte", "cb"},
		Variants: []Variant{dpt, pt},
		Shots:    []int{0},
		Seeds:    []uint64{1, 2},
	}
	g.Settings = job.DefaultSettings()
	g.Settings.Epochs = 20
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
	if err := WriteGrid(s.Dir(root), g); err != nil {
		t.Fatal(err)
	}
	q := &fakeQueue{score: contestScore}
	if err := runSweep(t, q, g, "", s.Dir(root)); err != nil {
		t.Fatal(err)
	}
	if len(q.jobs) != g.Total() {
		t.Errorf("shard %v submitted %d jobs, want %d", s, len(q.jobs), g.Total())
	}
	return len(q.jobs)
}

// Shards run every job once and merge into the results of the unsharded sweep.
func TestShardsMerge(t *testing.T) {
	t.Parallel()
	g := contestGrid()
	whole, sharded := t.TempDir(), t.TempDir()
	runShard(t, g, Shard{}, whole)
	wantGrid, want, err := Load(whole)
	if err != nil {
		t.Fatal(err)
	}
	// The second pass repeats all runs.
	for _, count := range []int{3, 5} {
		jobs := 0
		for i := range count {
			jobs += runShard(t, g, Shard{i, count}, sharded)
		}
		gotGrid, got, err := Load(sharded)
		if err != nil || jobs != g.Total() || !reflect.DeepEqual(gotGrid, wantGrid) {
			t.Fatalf("%d shards: got %d jobs, grid %+v and error %v, want %d jobs and grid %+v",
				count, jobs, gotGrid, err, g.Total(), wantGrid)
		}
		if !slices.EqualFunc(got, want, func(a, b Result) bool { return a.Key == b.Key && a.Score == b.Score }) {
			t.Errorf("%d shards: got results %v, want %v", count, got, want)
		}
	}
}

func TestMissingAndMismatchedShards(t *testing.T) {
	t.Parallel()
	g, dir := contestGrid(), t.TempDir()
	jobs := runShard(t, g, Shard{1, 2}, dir)
	if got, results, err := Load(dir); err != nil || len(results) != jobs || got.Total() != g.Total() {
		t.Errorf("got %d of %d results and error %v, want %d of %d", len(results), got.Total(), err, jobs, g.Total())
	}
	g.Settings.Epochs++
	runShard(t, g, Shard{0, 2}, dir)
	if _, _, err := Load(dir); err == nil || !strings.Contains(err.Error(), "different sweeps") {
		t.Errorf("got error %v, want one about different sweeps", err)
	}
}

func TestParseShard(t *testing.T) {
	s, err := ParseShard("3/4")
	if err != nil || s != (Shard{3, 4}) {
		t.Errorf("got %v and error %v, want shard 3 of 4", s, err)
	}
	if got := JobPrefix(s.Dir("runs/table1")); got != "table1." {
		t.Errorf("got job prefix %q, want that of the sweep", got)
	}
	for _, text := range []string{"", "1", "/4", "4/4", "-1/4", "0/0", "1/2/3"} {
		if _, err := ParseShard(text); err == nil {
			t.Errorf("shard %q was accepted", text)
		}
	}
}
