package hub

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/download"
)

// converted is the branch in which the hub keeps data sets of other formats as Parquet.
const converted = "refs/convert/parquet"

// Data brings the Parquet files of a data set into a directory, as package dataset reads them:
// SUBSET/SPLIT-00000-of-00002.parquet, or without SUBSET if the data set has only one. Files that
// are there with the right bytes do not come again. subsets names the wanted ones; none is all.
//
// Where the hub does not answer, it is enough that an earlier call has brought all of them: what
// begins with this call, such as a pod, must start again while the hub is down.
func (c *Client) Data(ctx context.Context, r Repo, dir string, subsets []string) error {
	names, err := c.fetchData(ctx, r, dir, subsets)
	if err == nil {
		return noteBrought(dir, r, subsets, names)
	}
	_, refused := errors.AsType[*RefusedError](err)
	if refused || ctx.Err() != nil || !isBrought(dir, r, subsets) {
		return err
	}
	c.Logger.Warn("the data set is here from an earlier time; what has changed since cannot be fetched",
		"data", r.String(), "dir", dir, "reason", err)
	return nil
}

// broughtFile is the file in a directory of data that lists what Data has brought there, by
// broughtKey: the files' names and sizes.
const broughtFile = ".hub.json"

func broughtKey(r Repo, subsets []string) string {
	return strings.Join(append([]string{r.String()}, subsets...), " ")
}

func readBrought(dir string) (list map[string]map[string]int64) {
	text, err := os.ReadFile(filepath.Join(dir, broughtFile))
	if err != nil || json.Unmarshal(text, &list) != nil || list == nil {
		return map[string]map[string]int64{} // the files come, or are checked, once more
	}
	return list
}

func noteBrought(dir string, r Repo, subsets, names []string) error {
	list, sizes := readBrought(dir), map[string]int64{}
	for _, name := range names {
		info, err := os.Stat(filepath.Join(dir, name))
		if err != nil {
			return err
		}
		sizes[name] = info.Size()
	}
	list[broughtKey(r, subsets)] = sizes
	text, err := json.MarshalIndent(list, "", "  ")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(dir, broughtFile), text, 0o666)
}

func isBrought(dir string, r Repo, subsets []string) bool {
	sizes := readBrought(dir)[broughtKey(r, subsets)]
	for name, size := range sizes {
		if info, err := os.Stat(filepath.Join(dir, name)); err != nil || info.Size() != size {
			return false
		}
	}
	return len(sizes) > 0
}

// fetchData is Data, and returns the names of the files below dir.
func (c *Client) fetchData(ctx context.Context, r Repo, dir string, subsets []string) (names []string, err error) {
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
		if commit, files, err = c.Files(ctx, r); err != nil {
			return nil, fmt.Errorf("data set %s has no Parquet files of its own: %w", r.Name, err)
		}
		parts = partsOf(files)
	}
	if len(parts) == 0 {
		return nil, fmt.Errorf("data set %s: found no Parquet files of splits, want some such as "+
			"train-00000-of-00001.parquet", r)
	}
	var all []string
	for _, p := range parts {
		all = append(all, p.subset)
	}
	slices.Sort(all)
	all = slices.Compact(all)
	for _, name := range subsets {
		if !slices.Contains(all, name) {
			return nil, fmt.Errorf("data set %s: found no subset %s, want one of %s",
				r, name, strings.Join(all, ", "))
		}
	}
	for _, p := range parts {
		if len(subsets) > 0 && !slices.Contains(subsets, p.subset) {
			continue
		}
		name := fmt.Sprintf("%s-%05d-of-%05d.parquet", p.split, p.number, p.of)
		if len(all) > 1 {
			name = filepath.Join(filepath.FromSlash(p.subset), name)
		}
		if err := c.saveFile(ctx, r, commit, p, filepath.Join(dir, name)); err != nil {
			return nil, err
		}
		names = append(names, name)
	}
	return names, nil
}

// saveFile brings one part of a split.
func (c *Client) saveFile(ctx context.Context, r Repo, commit string, p part, path string) error {
	at := c.fileURL(r, commit, p.file)
	f, err := c.describe(ctx, r, at)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return err
	}
	return download.Fetch(ctx, path, f.File, c.source(r, at), download.Options{
		Logger: c.Logger,
		Pause:  c.Pause,
		Progress: func(there int64) {
			if c.Progress != nil {
				c.Progress(p.file, there, f.Size)
			}
		},
	})
}

// part is one of the files of a split.
type part struct {
	file       string
	subset     string // "default" where there is no name
	split      string
	number, of int
}

var (
	// SUBSET/train-00000-of-00002.parquet; older ones have a digest behind that.
	published = regexp.MustCompile(`^(?:(.+)/)?([\w.]+)-\d{5}-of-\d{5}(?:-[0-9a-f]+)?\.parquet$`)
	// SUBSET/train/0000.parquet in the branch that the hub makes; partial-train is the beginning.
	convertedName = regexp.MustCompile(`^(.+)/(?:partial-)?([\w.]+)/\d{4}\.parquet$`)
)

// partsOf finds the parts of splits among the files of a repository.
func partsOf(files []string) (parts []part) {
	splits := map[string]int{} // parts of each, by directory
	for _, file := range files {
		p := part{file: file}
		if m := published.FindStringSubmatch(file); m != nil {
			p.subset, p.split = m[1], m[2]
		} else if m := convertedName.FindStringSubmatch(file); m != nil {
			p.subset, p.split = m[1], m[2]
		} else {
			continue
		}
		if p.subset == "" || p.subset == "data" {
			p.subset = "default"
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
