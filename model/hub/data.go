package hub

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/net/download"
	"github.com/dptune/dpt/internal/owned"
	"github.com/dptune/dpt/internal/stage"
)

// converted is the branch that holds the hub's automatic Parquet conversions.
const converted = "refs/convert/parquet"

// defaultSubset names the subset of a dataset that has no others.
const defaultSubset = "default"

// Data downloads the Parquet files of a dataset's subsets, or of all if none is named, and returns
// their directory. They are named SUBSET/SPLIT-00000-of-00002.parquet, without SUBSET if the dataset
// has only one.
//
// An empty dir selects the cache, in which a complete subset is never updated, because the jobs that
// started on it could then not resume. In any other directory, the files of earlier downloads are
// updated if the hub is available, and no other file is replaced.
func (c *Client) Data(ctx context.Context, r Repo, dir string, subsets []string) (string, error) {
	choose := func(all []string) ([]string, error) {
		if len(subsets) == 0 {
			return all, nil
		}
		for _, name := range subsets {
			if !slices.Contains(all, name) {
				return nil, fmt.Errorf("data set %s: found no subset %s, want one of %s",
					r, name, strings.Join(all, ", "))
			}
		}
		return subsets, nil
	}

	d := dataDir{path: dir, repo: r}
	if dir == "" {
		d = c.dataCache(r)
	}
	_, err := c.ensureData(ctx, d, choose)
	return d.path, err
}

// subsetChoice selects some of a dataset's subsets, which it receives in sorted order.
type subsetChoice func(all []string) ([]string, error)

// ensureData makes the chosen subsets complete in d, and returns their names.
func (c *Client) ensureData(ctx context.Context, d dataDir, choose subsetChoice) ([]string, error) {
	if err := d.checkManifest(); err != nil {
		return nil, err
	}
	if subsets, complete := d.find(choose); complete && d.isCache {
		return subsets, nil
	}

	subsets, err := c.fetchData(ctx, d, choose)
	if err == nil || owned.IsForeign(err) || errors.Is(err, errLeftovers) || ctx.Err() != nil {
		return subsets, err
	}

	// A script can be repeated during an outage of the hub, or after its token has expired.
	subsets, complete := d.find(choose)
	if !complete {
		return nil, err
	}
	c.Logger.Warn("cannot check the dataset for updates; using the existing download",
		"data", d.repo.String(), "dir", d.path, "reason", err)
	return subsets, nil
}

// fetchData downloads the chosen subsets, and returns their names. It records each one at once, so
// that it is usable even if a later one fails.
func (c *Client) fetchData(ctx context.Context, d dataDir, choose subsetChoice) ([]string, error) {
	r := d.repo
	if c.Offline {
		return nil, fmt.Errorf("data set %s is missing or incomplete in %s: %w", r, d.path, errOffline)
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

	for _, subset := range subsets {
		if d.isCache && d.has(subset) {
			continue
		}

		shards := shardsOf(parts, subset)
		var names []string
		for _, p := range shards {
			name := fmt.Sprintf("%s-%05d-of-%05d.parquet", p.split, p.number, p.of)
			if len(all) > 1 {
				name = filepath.Join(filepath.FromSlash(subset), name)
			}
			names = append(names, name)
		}
		if err := d.checkLeftovers(names); err != nil {
			return nil, err
		}

		saved := make([]string, len(shards))
		for i, p := range shards {
			saved[i], err = c.saveFile(ctx, r, commit, p, d, names[i])
			if err != nil {
				return nil, err
			}
		}
		if err := d.publish(saved, names); err != nil {
			return nil, err
		}
		if err := d.record(ctx, subset, names, all); err != nil {
			return nil, err
		}
	}

	return subsets, nil
}

// shardsOf returns the parts of a subset, with the training split last. An interrupted download would
// otherwise look like a dataset without a validation split, and a job would be scored on a holdout.
func shardsOf(parts []part, subset string) []part {
	var training, others []part
	for _, p := range parts {
		switch {
		case p.subset != subset:
		case p.split == "train":
			training = append(training, p)
		default:
			others = append(others, p)
		}
	}
	return slices.Concat(others, training)
}

// saveFile downloads one shard of a split, and returns its path for [dataDir.publish].
func (c *Client) saveFile(ctx context.Context, r Repo, commit string, p part, d dataDir, name string) (string, error) {
	at := c.fileURL(r, commit, p.file)
	f, err := c.describe(ctx, r, at)
	if err != nil {
		return "", err
	}
	if err := d.checkOwner(name, f.File); err != nil {
		return "", err
	}

	path := d.downloadPath(name, f.File)
	if err := os.MkdirAll(filepath.Dir(path), 0o777); err != nil {
		return "", err
	}

	return path, download.Fetch(ctx, path, f.File, c.source(r, at), download.Options{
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
