package sweep

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// Shard selects one of Count disjoint parts of a grid. Runs are assigned round-robin. The
// zero value selects the whole grid.
type Shard struct {
	Index int `json:"index"` // Index counts from 0, like the index of a Kubernetes Job.
	Count int `json:"count"`
}

// ParseShard parses "I/N" with 0 ≤ I < N.
func ParseShard(text string) (Shard, error) {
	before, after, _ := strings.Cut(text, "/")
	index, indexErr := strconv.Atoi(before)
	count, countErr := strconv.Atoi(after)
	s := Shard{Index: index, Count: count}
	if indexErr == nil && countErr == nil && s.valid() {
		return s, nil
	}
	return Shard{}, fmt.Errorf("got shard %q, want I/N with I from 0 to N-1, such as 0/4", text)
}

func (s Shard) valid() bool { return 0 <= s.Index && s.Index < s.Count }

var shardDirName = regexp.MustCompile(`^shard-[0-9]+-of-[0-9]+$`)

// Dir returns the shard's directory within the sweep directory root.
func (s Shard) Dir(root string) string {
	if s.Count == 0 {
		return root
	}
	return filepath.Join(root, fmt.Sprintf("shard-%d-of-%d", s.Index, s.Count))
}

// JobPrefix returns the [Runner.Prefix] of the sweep or shard in dir. All shards of a sweep have
// the same prefix.
func JobPrefix(dir string) string {
	if shardDirName.MatchString(filepath.Base(dir)) {
		dir = filepath.Join(dir, "..")
	}
	return filepath.Base(dir) + "."
}

// selectShard returns the elements of all that belong to s.
func selectShard[T any](s Shard, all []T) (selected []T) {
	for i, x := range all {
		if s.Count == 0 || i%s.Count == s.Index {
			selected = append(selected, x)
		}
	}
	return selected
}

// Load reads the sweep in dir and merges the results of any shards below it, in grid order. Shards
// may be missing or still running. It returns an error if their grids differ. A run that has
// several results, because the number of shards was changed, is counted once.
func Load(dir string) (Grid, []Result, error) {
	parts, err := sweepDirs(dir)
	if err != nil {
		return Grid{}, nil, err
	}

	var merged Grid
	byKey := map[string]Result{}
	for i, part := range parts {
		g, err := ReadGrid(part)
		if err != nil {
			return Grid{}, nil, err
		}
		if part != dir {
			g.Shard = Shard{}
		}

		if i > 0 && !reflect.DeepEqual(g, merged) {
			return Grid{}, nil, fmt.Errorf("%s and %s hold different sweeps; run all shards with the same settings",
				parts[0], part)
		}

		merged = g
		results, err := Read(part)
		if err != nil {
			return Grid{}, nil, err
		}

		for _, r := range results {
			byKey[r.Key] = r
		}
	}

	position := map[string]int{}
	for i, run := range merged.ShardRuns() {
		position[run.Key()] = i
	}

	inGridOrder := func(a, b Result) int {
		return cmp.Or(cmp.Compare(position[a.Key], position[b.Key]), cmp.Compare(a.Key, b.Key))
	}
	return merged, slices.SortedFunc(maps.Values(byKey), inGridOrder), nil
}

// sweepDirs lists dir and its shards, omitting those without a results file. If none has one, it
// returns dir so that the caller reports the missing file.
func sweepDirs(dir string) ([]string, error) {
	entries, err := os.ReadDir(dir)
	if err != nil && !os.IsNotExist(err) {
		return nil, fmt.Errorf("sweep directory: %w", err)
	}

	dirs := []string{dir}
	for _, e := range entries {
		if shardDirName.MatchString(e.Name()) {
			dirs = append(dirs, filepath.Join(dir, e.Name()))
		}
	}

	dirs = slices.DeleteFunc(dirs, func(d string) bool {
		_, err := os.Stat(filepath.Join(d, File))
		return os.IsNotExist(err)
	})
	if len(dirs) == 0 {
		return []string{dir}, nil
	}

	return dirs, nil
}
