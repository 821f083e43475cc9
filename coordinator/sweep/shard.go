package sweep

import (
	"fmt"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

// Shard selects one of Count disjoint parts of a grid. Runs are assigned round-robin. The
// zero value selects the whole grid.
type Shard struct {
	Index int // Index counts from 0, like the index of a Kubernetes Job.
	Count int
}

// ParseShard parses "I/N" with 0 ≤ I < N.
func ParseShard(text string) (Shard, error) {
	before, after, _ := strings.Cut(text, "/")
	index, indexErr := strconv.Atoi(before)
	count, countErr := strconv.Atoi(after)
	if indexErr == nil && countErr == nil && 0 <= index && index < count {
		return Shard{Index: index, Count: count}, nil
	}
	return Shard{}, fmt.Errorf("got shard %q, want I/N with I from 0 to N-1, such as 0/4", text)
}

// Dir returns the shard's directory within the sweep directory root.
func (s Shard) Dir(root string) string {
	if s.Count == 0 {
		return root
	}
	return filepath.Join(root, fmt.Sprintf(shardName, s.Index, s.Count))
}

const shardName = "shard-%d-of-%d"

// MissingShards names the other shards of the sweeps that have planned the runs. A shard that has not
// started has no plan, so nothing else shows that its runs are missing.
func MissingShards(runs []Found) (names []string) {
	started := map[Shard]bool{}
	var counts []int
	for _, f := range runs {
		var s Shard
		sweepDir := filepath.Base(filepath.Dir(filepath.Dir(f.Dir)))
		const mostShards = 1 << 16
		if _, err := fmt.Sscanf(sweepDir, shardName, &s.Index, &s.Count); err == nil && s.Count <= mostShards {
			started[s] = true
			counts = append(counts, s.Count)
		}
	}

	slices.Sort(counts)
	for _, count := range slices.Compact(counts) {
		for index := range count {
			if s := (Shard{index, count}); !started[s] {
				names = append(names, s.Dir(""))
			}
		}
	}
	return names
}

// Has reports whether the shard has run i of the grid.
func (s Shard) Has(i int) bool { return s.Count == 0 || i%s.Count == s.Index }
