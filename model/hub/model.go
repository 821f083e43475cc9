package hub

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
)

// Model returns the snapshot directory of a model and its tokenizer, downloading missing files.
// Unless newest is set, a cached revision is not updated, so a restarted job gets the same weights.
func (c *Client) Model(ctx context.Context, r Repo, newest bool) (dir string, err error) {
	commit, known := c.Commit(r)
	if known && (!newest || c.Offline) {
		dir = c.snapshot(r, commit)
		missing := missingFrom(dir, !c.Offline)
		if missing == nil {
			if err := c.completeModel(ctx, r, commit); err != nil {
				return "", err
			}
			// Fetch verifies the files and, unless offline, repairs them from the same commit.
			return c.Fetch(ctx, r, commit, c.unverified(r, commit, newest))
		}
		if c.Offline {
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

	// Download the weights last, so that their presence implies a complete snapshot.
	has := func(name string) bool { return slices.Contains(files, name) }
	weights, index, err := checkpoint.FindWeights(has)
	if err != nil {
		return "", fmt.Errorf("model %s: %w", r, err)
	}

	small := c.markAbsent(r, commit, smallFiles(), files)
	if index != "" {
		small = append(small, index)
	}
	dir, err = c.Fetch(ctx, r, commit, small)
	if err != nil {
		return "", err
	}

	if _, err := model.ReadArchitecture(dir); err != nil {
		return "", fmt.Errorf("model %s: %w", r, err)
	}

	shards := []string{weights}
	if index != "" {
		shards, _, err = checkpoint.ModelFiles(fsutil.DirFS(dir))
		if err != nil {
			return "", fmt.Errorf("model %s: %w", r, err)
		}
	}

	if _, err := c.Fetch(ctx, r, commit, shards); err != nil {
		return "", err
	}
	return dir, c.saveRef(r, commit)
}

// Config returns a snapshot directory with the files that describe a model. It downloads no weights,
// and nothing if those files are cached.
func (c *Client) Config(ctx context.Context, r Repo) (dir string, err error) {
	if commit, known := c.Commit(r); known && missingFrom(c.snapshot(r, commit), false) == nil {
		if err := c.completeModel(ctx, r, commit); err != nil {
			return "", err
		}
		dir = c.snapshot(r, commit)
		if _, err := model.ReadArchitecture(dir); err == nil {
			return dir, nil
		}
		// A corrupt cache must not be mistaken for an unsupported model.
		return c.Fetch(ctx, r, commit, c.unverified(r, commit, false))
	}

	if c.Offline {
		return "", errOffline
	}

	commit, files, err := c.Files(ctx, r)
	if err != nil {
		return "", err
	}

	absent := func(name string) bool { return !slices.Contains(files, name) }
	return c.Fetch(ctx, r, commit, slices.DeleteFunc(configFiles(), absent))
}

// unverified returns the model and tokenizer files of a snapshot that may be corrupt, or all of them.
func (c *Client) unverified(r Repo, commit string, all bool) []string {
	dir := c.snapshot(r, commit)
	weights, others, _ := checkpoint.ModelFiles(fsutil.DirFS(dir))
	return slices.DeleteFunc(slices.Concat(weights, others, tokenizer.Files()), func(name string) bool {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if _, err := os.Lstat(path); err != nil {
			return true
		}
		return !all && c.verifyIfChanged(r, commit, path) == nil
	})
}

// Adapter returns the snapshot directory of an adapter, downloading it unless it is cached. For a
// fine-tuned model it downloads only the metadata and the tokenizer.
func (c *Client) Adapter(ctx context.Context, r Repo) (dir string, err error) {
	if commit, known := c.Commit(r); known {
		if _, err := adapter.Read(c.snapshot(r, commit)); err == nil {
			c.completeAdapter(ctx, r, commit)
			return c.snapshot(r, commit), context.Cause(ctx)
		}
	}
	if c.Offline {
		return "", fmt.Errorf("adapter %s is not in the cache %s: %w", r, c.Cache, errOffline)
	}
	return c.downloadAdapter(ctx, r)
}

func (c *Client) downloadAdapter(ctx context.Context, r Repo) (dir string, err error) {
	commit, files, err := c.Files(ctx, r)
	if err != nil {
		return "", err
	}

	missing := func(name string) bool { return !slices.Contains(files, name) }
	adapterFiles := slices.DeleteFunc(adapter.FileNames(), missing)
	if len(adapterFiles) == 0 {
		return "", fmt.Errorf("%s has no adapter; load it as a model", r)
	}

	// The tokenizer comes first, because a snapshot is used offline once its adapter is readable.
	tokenizerFiles := c.markAbsent(r, commit, tokenizer.Files(), files)
	dir, err = c.Fetch(ctx, r, commit, append(tokenizerFiles, adapterFiles...))
	if err != nil {
		return "", err
	}
	return dir, c.saveRef(r, commit)
}

// Resolve returns the commit hash of a revision, from the cache if possible.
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

// missingFrom returns an error if dir lacks model files or, optionally, a tokenizer. Other programs
// may have cached only some files.
func missingFrom(dir string, wantTokenizer bool) error {
	fsys := fsutil.DirFS(dir)
	weights, _, err := checkpoint.ModelFiles(fsys)
	if err != nil {
		return err
	}

	for _, name := range append(weights, checkpoint.ConfigFiles()[0]) {
		if _, err := fs.Stat(fsys, name); err != nil {
			return err
		}
	}

	exists := func(name string) bool {
		_, err := fs.Stat(fsys, name)
		return err == nil
	}
	if wantTokenizer && !slices.ContainsFunc(tokenizer.Files(), exists) {
		return errors.New("found no tokenizer")
	}

	return nil
}

// InCache resolves a repository's cache directory, such as models--google-t5--t5-small, to the
// snapshot of main or to its only snapshot. Any other directory is returned unchanged.
func InCache(dir string) (string, error) {
	if _, ok := parseFolder(filepath.Base(dir)); !ok {
		return dir, nil
	}
	repo := fsutil.DirFS(dir)
	snapshots, err := fs.ReadDir(repo, "snapshots")
	if err != nil {
		return dir, nil
	}

	if commit := mainRef(repo); isCommit(commit) {
		return filepath.Join(dir, "snapshots", commit), nil
	}

	var commits []string
	for _, snapshot := range snapshots {
		if isCommit(snapshot.Name()) {
			commits = append(commits, snapshot.Name())
		}
	}
	if len(commits) != 1 {
		return "", fmt.Errorf("%s holds %d revisions and no main ref; specify one of its snapshots: %s",
			dir, len(commits), strings.Join(commits, ", "))
	}
	return filepath.Join(dir, "snapshots", commits[0]), nil
}

// mainRef returns the start of a cached repository's ref of main, or "". A download of a pinned
// commit writes no ref.
func mainRef(repo fs.FS) string {
	f, err := repo.Open("refs/main")
	if err != nil {
		return ""
	}
	defer f.Close()

	const maxRef = 128 // The file may be untrusted.
	ref, _ := io.ReadAll(io.LimitReader(f, maxRef))
	return strings.TrimSpace(string(ref))
}
