package hub

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/net/download"
)

// DataPrefix marks a data path as the name of a dataset on the hub, as in the datasets library.
const DataPrefix = "hf://datasets/"

// SuperGLUE is the repository that holds the data of all built-in tasks.
const SuperGLUE = "aps/super_glue"

// DataURL returns data with [DataPrefix] if it is the name of a dataset rather than a local path,
// and otherwise unchanged. "superglue" stands for [SuperGLUE]. A name whose owner is a local
// directory is taken to be a mistyped path.
func DataURL(data string) string {
	owner, _, hasOwner := strings.Cut(data, "/")
	_, err := os.Stat(owner)
	ownerIsLocal := hasOwner && err == nil
	if !IsName(data) || ownerIsLocal {
		return data
	}
	if data == "superglue" {
		data = SuperGLUE
	}
	return DataPrefix + data
}

// IsDataURL reports whether data starts with [DataPrefix].
func IsDataURL(data string) bool { return strings.HasPrefix(data, DataPrefix) }

// dataFolder is the directory in the cache that holds converted datasets.
const dataFolder = "dpt-data"

// CachedData downloads a dataset to the cache unless it is there, and returns its directory. Of a
// dataset with several subsets, it downloads those named after the tasks, or else the default one.
func (c *Client) CachedData(ctx context.Context, r Repo, tasks []string) (dir string, err error) {
	dir = filepath.Join(c.Cache, dataFolder, r.folder(), url.PathEscape(r.revision()))
	if !isDownloaded(dir, r, tasks) {
		anyFile := func(string, download.File) error { return nil } // The cache holds no files of the user.
		names, err := c.fetchData(ctx, r, dir, anyFile, func(all []string) ([]string, error) {
			lacksSubset := func(task string) bool { return !slices.Contains(all, task) }
			switch {
			case len(all) == 1:
				return all, nil
			case !slices.ContainsFunc(tasks, lacksSubset):
				return tasks, nil
			case slices.Contains(all, defaultSubset):
				return []string{defaultSubset}, nil
			}
			return nil, &RefusedError{Status: http.StatusMultipleChoices, Text: fmt.Sprintf(
				"data set %s has the subsets %s; run dpt data get %s --subset NAME --out DIR, and use DIR/NAME",
				r, strings.Join(all, ", "), r)}
		})

		err = cmp.Or(err, ctx.Err())
		if err != nil {
			return "", err
		}
		if err := updateManifest(dir, r, tasks, names); err != nil {
			return "", err
		}
	}

	for name := range readManifest(dir)[manifestKey(r, tasks)] {
		if filepath.Dir(name) == defaultSubset {
			return filepath.Join(dir, defaultSubset), nil
		}
	}
	return dir, nil
}

// LocateData returns the directory of a data URL, using [Client.CachedData] and the client of
// [FromEnvironment]. It returns any other path unchanged. progress may be nil.
func LocateData(
	ctx context.Context, data string, tasks []string, logger *slog.Logger, progress func(string, int64, int64),
) (dir string, err error) {
	name, ok := strings.CutPrefix(data, DataPrefix)
	if !ok {
		return data, nil
	}

	client, repo, err := Open(Datasets, name, logger, progress)
	if err != nil {
		return "", err
	}
	dir, err = client.CachedData(ctx, repo, tasks)
	if err != nil {
		return "", fmt.Errorf("data %s does not exist locally, and cannot be downloaded: %w", name, err)
	}
	return dir, nil
}
