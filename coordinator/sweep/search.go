package sweep

import (
	"cmp"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/dptune/dpt/coordinator/run"
)

// Found is a run in a directory tree.
type Found struct {
	Dir string
	Run *run.Run // Run is nil if the run is only planned, or if Err is set.
	Err error    // Err tells why Dir cannot be read.
	// Group is equal for planned runs that differ only in their seed. It is empty if no plan has the run.
	Group string
}

var seedFlag = regexp.MustCompile(`(^| )--seed=\d+`)

// searchDepth reaches the runs of a sweep's shards from the sweep's parent.
const searchDepth = 4

// Search returns each run in and below dirs once, including those that a sweep has only planned. It
// fails only if one of dirs itself cannot be read, so that one corrupt run does not hide the others.
func Search(dirs ...string) (found []Found, _ error) {
	indexOf := map[string]int{}
	for _, dir := range dirs {
		below, err := search(filepath.Clean(dir), searchDepth)
		if err != nil {
			return nil, err
		}
		for _, f := range below {
			if i, seen := indexOf[f.Dir]; seen {
				found[i].Group = cmp.Or(found[i].Group, f.Group)
				continue
			}
			indexOf[f.Dir] = len(found)
			found = append(found, f)
		}
	}
	return found, nil
}

// search returns the run in dir, or else those up to depth levels below it, and then its planned ones.
func search(dir string, depth int) (found []Found, _ error) {
	file, err := run.Open(dir)
	if err != nil {
		return nil, err
	}
	if file != nil {
		return []Found{{Dir: dir, Run: file}}, nil
	}

	entries, err := os.ReadDir(dir)
	if err != nil {
		return nil, err
	}
	for _, entry := range entries {
		path := filepath.Join(dir, entry.Name())
		info, err := os.Stat(path) // A run may be a symbolic link.
		// A volume has a lost+found that only root can read.
		isHidden := strings.HasPrefix(entry.Name(), ".") || entry.Name() == "lost+found"
		if err != nil || !info.IsDir() || depth == 0 || isHidden {
			continue
		}
		below, err := search(path, depth-1)
		if err != nil {
			below = append(below, Found{Dir: path, Err: err})
		}
		found = append(found, below...)
	}

	plan, err := ReadPlan(dir)
	for _, planned := range plan.Runs {
		group := "dpt train " + seedFlag.ReplaceAllString(planned.Flags, "")
		found = append(found, Found{Dir: filepath.Join(dir, RunsDir, planned.Name), Group: group})
	}
	return found, err
}
