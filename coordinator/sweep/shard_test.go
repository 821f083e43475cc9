package sweep

import (
	"reflect"
	"slices"
	"strings"
	"testing"
)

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
	plain := contestGrid()
	plain.Halving = nil
	for _, g := range []Grid{plain, contestGrid()} {
		whole, sharded := t.TempDir(), t.TempDir()
		runShard(t, g, Shard{}, whole)
		wantGrid, want, err := Load(whole)
		if err != nil {
			t.Fatal(err)
		}
		// The second pass repeats all runs. With halving, one of its shards is empty.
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
