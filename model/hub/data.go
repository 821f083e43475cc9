package hub

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/net/download"
	"github.com/dptune/dpt/internal/owned"
	"github.com/dptune/dpt/internal/stage"
)

// converted is the branch that holds the hub's automatic Parquet conversions.
const converted = "refs/convert/parquet"

// defaultSubset names the subset of a dataset that has no others.
const defaultSubset = "default"

// Data downloads a dataset's Parquet files to dir as SUBSET/SPLIT-00000-of-00002.parquet, omitting
// SUBSET if there is only one. Valid existing files are kept, and others are replaced only if an
// earlier download wrote them. An empty subsets selects all.
//
// If the hub is unreachable or refuses the request, a complete earlier download is used, so that a
// pod can restart during an outage, or after its token has expired.
func (c *Client) Data(ctx context.Context, r Repo, dir string, subsets []string) error {
	if err := owned.CheckFile(filepath.Join(dir, manifestFile), isManifest); err != nil {
		return err
	}

	// An interrupted download has listed none of its files, but those are current.
	checkOwner := func(name string, current download.File) error {
		path := filepath.Join(dir, name)
		return owned.CheckFile(path, func([]byte) bool {
			if isListed(dir, name) {
				return true
			}
			isCurrent, _ := current.Is(path)
			return isCurrent
		})
	}

	names, err := c.fetchData(ctx, r, dir, checkOwner, func(all []string) ([]string, error) {
		for _, name := range subsets {
			if !slices.Contains(all, name) {
				return nil, fmt.Errorf("data set %s: found no subset %s, want one of %s",
					r, name, strings.Join(all, ", "))
			}
		}
		return subsets, nil
	})
	if err == nil {
		return updateManifest(dir, r, subsets, names)
	}

	if owned.IsForeign(err) || ctx.Err() != nil || !isDownloaded(dir, r, subsets) {
		return err
	}

	c.Logger.Warn("cannot check the dataset for updates; using the existing download",
		"data", r.String(), "dir", dir, "reason", err)
	return nil
}

// manifestFile records the file names and sizes of completed downloads, keyed by manifestKey.
const manifestFile = ".hub.json"

func manifestKey(r Repo, subsets []string) string {
	return strings.Join(append([]string{r.String()}, subsets...), " ")
}

func isManifest(text []byte) bool {
	var list map[string]map[string]int64
	return json.Unmarshal(text, &list) == nil
}

// isListed reports whether a completed download has written the named file.
func isListed(dir, name string) bool {
	for _, sizes := range readManifest(dir) {
		if _, listed := sizes[name]; listed {
			return true
		}
	}
	return false
}

func readManifest(dir string) (list map[string]map[string]int64) {
	text, err := os.ReadFile(filepath.Join(dir, manifestFile))
	if err != nil || json.Unmarshal(text, &list) != nil || list == nil {
		return map[string]map[string]int64{} // The files will be verified or downloaded again.
	}
	return list
}

func updateManifest(dir string, r Repo, subsets, names []string) error {
	list := readManifest(dir)
	sizes := map[string]int64{}
	for _, name := range names {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		sizes[name] = info.Size()
	}

	list[manifestKey(r, subsets)] = sizes
	text, err := json.MarshalIndent(list, "", "  ")
	if err != nil {
		return err
	}
	return fsutil.WriteFileAtomic(filepath.Join(dir, manifestFile), text)
}

func isDownloaded(dir string, r Repo, subsets []string) bool {
	sizes := readManifest(dir)[manifestKey(r, subsets)]
	for name, size := range sizes {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() != size {
			return false
		}
	}
	return len(sizes) > 0
}

// fileCheck returns an error if the named file may not be replaced with the hub's current one.
type fileCheck func(name string, current download.File) error

// fetchData downloads the subsets that choose selects, or all if it selects none, and returns the
// paths of the files relative to dir.
func (c *Client) fetchData(
	ctx context.Context, r Repo, dir string, check fileCheck, choose func(all []string) ([]string, error),
) (names []string, err error) {
	if c.Offline {
		return nil, fmt.Errorf("data set %s: %w", r, errOffline)
	}

	commit, files, err := c.Files(ctx, r)
	if err != nil {
		return nil, err
	}

	parts := partsOf(files)
	if len(parts) == 0 && r.Revision == "" {
		r.Revision = converted
		commit, files, err = c.Files(ctx, r)
		if err != nil {
			return nil, fmt.Errorf("data set %s has no Parquet files: %w", r.Name, err)
		}
		parts = partsOf(files)
	}

	if len(parts) == 0 {
		return nil, fmt.Errorf("data set %s: found no Parquet files named like train-00000-of-00001.parquet", r)
	}

	var all []string
	for _, p := range parts {
		all = append(all, p.subset)
	}

	slices.Sort(all)
	all = slices.Compact(all)
	subsets, err := choose(all)
	if err != nil {
		return nil, err
	}

	for _, p := range parts {
		if len(subsets) > 0 && !slices.Contains(subsets, p.subset) {
			continue
		}
		name := fmt.Sprintf("%s-%05d-of-%05d.parquet", p.split, p.number, p.of)
		if len(all) > 1 {
			name = filepath.Join(filepath.FromSlash(p.subset), name)
		}
		if err := c.saveFile(ctx, r, commit, p, dir, name, check); err != nil {
			return nil, err
		}
		names = append(names, name)
	}

	return names, nil
}

// saveFile downloads one shard of a split.
func (c *Client) saveFile(ctx context.Context, r Repo, commit string, p part, dir, name string, check fileCheck) error {
	at := c.fileURL(r, commit, p.file)
	f, err := c.describe(ctx, r, at)
	if err != nil {
		return err
	}
	if err := check(name, f.File); err != nil {
		return err
	}

	path := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}

	return download.Fetch(ctx, path, f.File, c.source(r, at), download.Options{
		Logger: c.Logger,
		Pause:  c.Pause,
		Progress: func(written int64) {
			stage.Report(ctx, "downloading %s, %d%%", p.file, 100*written/max(1, f.Size))
			if c.Progress != nil {
				c.Progress(p.file, written, f.Size)
			}
		},
	})
}

// part is one shard of a split.
type part struct {
	file       string
	subset     string // "default" if unnamed
	split      string
	number, of int
}

var (
	// published matches SUBSET/train-00000-of-00002.parquet, with an optional hash suffix.
	published = regexp.MustCompile(`^(?:(.+)/)?([\w.]+)-\d{5}-of-\d{5}(?:-[0-9a-f]+)?\.parquet$`)
	// convertedName matches SUBSET/train/0000.parquet. A "partial-" prefix marks a truncated split.
	convertedName = regexp.MustCompile(`^(.+)/(?:partial-)?([\w.]+)/\d{4}\.parquet$`)
)

// partsOf selects the shards from a repository's file list.
func partsOf(files []string) (parts []part) {
	splits := map[string]int{} // shard count per directory
	for _, file := range files {
		p := part{file: file}
		if m := published.FindStringSubmatch(file); m != nil {
			p.subset = m[1]
			p.split = m[2]
		} else if m := convertedName.FindStringSubmatch(file); m != nil {
			p.subset = m[1]
			p.split = m[2]
		} else {
			continue
		}

		if p.subset == "" || p.subset == "data" {
			p.subset = defaultSubset
		}
		p.number = splits[path.Join(p.subset, p.split)]
		splits[path.Join(p.subset, p.split)]++
		parts = append(parts, p)
	}

	for i, p := range parts {
		parts[i].of = splits[path.Join(p.subset, p.split)]
	}
	return parts
}
