package hub

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model/checkpoint"
)

// Model returns a directory with the files of a model and its tokenizer. It asks the hub for what
// the cache lacks, and, if newest is set, whether the revision has moved: else the commit stays
// that of the first time, so that a job that starts again has the same weights.
func (c *Client) Model(ctx context.Context, r Repo, newest bool) (dir string, err error) {
	commit, known := c.Commit(r)
	if known && (!newest || c.Offline) {
		dir = c.snapshot(r, commit)
		if missing := missingFrom(dir, !c.Offline); missing == nil {
			return dir, nil
		} else if c.Offline {
			return "", fmt.Errorf("model %s in %s: %w: %w", r, dir, missing, errOffline)
		}
	}
	if c.Offline {
		return "", fmt.Errorf("model %s is not in the cache %s: %w", r, c.Cache, errOffline)
	}
	commit, files, err := c.Files(ctx, r)
	if err != nil {
		return "", err
	}

	// Small files first: whatever has the weights is whole.
	has := func(name string) bool { return slices.Contains(files, name) }
	weights, index, err := checkpoint.WeightsAmong(has)
	if err != nil {
		return "", fmt.Errorf("model %s: %w", r, err)
	}
	small := slices.DeleteFunc(append(checkpoint.Settings(), tokenizer.Files()...), func(name string) bool {
		return !has(name)
	})
	if index != "" {
		small = append(small, index)
	}
	if dir, err = c.Fetch(ctx, r, commit, small); err != nil {
		return "", err
	}
	shards := []string{weights}
	if index != "" {
		if shards, _, err = checkpoint.ModelFiles(fsutil.DirFS(dir)); err != nil {
			return "", fmt.Errorf("model %s: %w", r, err)
		}
	}
	if _, err := c.Fetch(ctx, r, commit, shards); err != nil {
		return "", err
	}
	return dir, c.remember(r, commit)
}

// Resolve returns the commit of which Model brings the files: the one that the cache knows for the
// revision, else the one that the hub names.
func (c *Client) Resolve(ctx context.Context, r Repo) (commit string, err error) {
	if commit, known := c.Commit(r); known {
		return commit, nil
	}
	if c.Offline {
		return "", errOffline
	}
	commit, _, err = c.Files(ctx, r)
	return commit, err
}

// missingFrom returns what a directory lacks of a model, and of its tokenizer if that is wanted:
// other programs fetch single files.
func missingFrom(dir string, wantTokenizer bool) error {
	fsys := fsutil.DirFS(dir)
	weights, _, err := checkpoint.ModelFiles(fsys)
	if err != nil {
		return err
	}
	for _, name := range append(weights, checkpoint.Settings()[0]) {
		if _, err := fs.Stat(fsys, name); err != nil {
			return err
		}
	}
	if wantTokenizer && !slices.ContainsFunc(tokenizer.Files(), func(name string) bool {
		_, err := fs.Stat(fsys, name)
		return err == nil
	}) {
		return errors.New("found no tokenizer")
	}
	return nil
}

// InCache returns the directory of the files, if dir is a repository's directory in a cache, such
// as models--google-t5--t5-small: those of main or, without one, of the only commit that is there.
// Of any other directory it returns dir.
func InCache(dir string) (string, error) {
	r, ok := ofFolder(filepath.Base(dir))
	snapshots, err := os.ReadDir(filepath.Join(dir, "snapshots"))
	if !ok || err != nil {
		return dir, nil
	}
	c := &Client{Cache: filepath.Dir(dir)}
	if commit, ok := c.Commit(r); ok {
		return c.snapshot(r, commit), nil
	}
	names := make([]string, len(snapshots))
	for i, s := range snapshots {
		names[i] = s.Name()
	}
	if len(names) != 1 {
		return "", fmt.Errorf("%s holds %d revisions and does not say which is main, want one of its directories: %s",
			dir, len(names), strings.Join(names, ", "))
	}
	return filepath.Join(dir, "snapshots", names[0]), nil
}
