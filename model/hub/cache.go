package hub

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/internal/download"
)

// Fetch brings files of a commit into the cache, those that it lacks, and returns the directory of
// the commit's files.
func (c *Client) Fetch(ctx context.Context, r Repo, commit string, files []string) (dir string, err error) {
	dir = c.snapshot(r, commit)
	for _, name := range files {
		path := filepath.Join(dir, filepath.FromSlash(name))
		if _, err := os.Stat(path); err == nil {
			continue
		}
		if c.Offline {
			return "", fmt.Errorf("%s is not in the cache %s: %w", name, dir, errOffline)
		}
		if err := c.fetchFile(ctx, r, commit, name, path); err != nil {
			return "", err
		}
	}
	return dir, nil
}

// fetchFile brings one file, whose link goes to path.
func (c *Client) fetchFile(ctx context.Context, r Repo, commit, name, path string) error {
	at := c.fileURL(r, commit, name)
	f, err := c.describe(ctx, r, at)
	if err != nil {
		return err
	}
	blobs, locks := filepath.Join(c.Cache, r.folder(), "blobs"), filepath.Join(c.Cache, ".locks", r.folder())
	for _, dir := range []string{blobs, locks, filepath.Dir(path)} {
		if err := os.MkdirAll(dir, 0o777); err != nil {
			return fmt.Errorf("the hub's cache: %w", err)
		}
	}
	lock, err := download.Lock(ctx, filepath.Join(locks, f.etag+".lock"), false, func() {
		c.Logger.Info("another process fetches this file: waiting for it", "file", name)
	})
	if err != nil {
		return fmt.Errorf("the hub's cache: %w", err)
	}
	blob := filepath.Join(blobs, f.etag)
	err = download.Fetch(ctx, blob, f.File, c.source(r, at), download.Options{
		Logger: c.Logger,
		Pause:  c.Pause,
		Progress: func(there int64) {
			if c.Progress != nil {
				c.Progress(name, there, f.Size)
			}
		},
	})
	if err == nil {
		err = link(blob, path)
	}
	return errors.Join(err, lock.Close())
}

// link makes path name the file blob. Where the system has no links, the file moves there.
func link(blob, path string) error {
	to, err := filepath.Rel(filepath.Dir(path), blob)
	if err != nil {
		return err
	}
	if err := os.Remove(path); err != nil && !errors.Is(err, fs.ErrNotExist) { // a link whose file is gone
		return err
	}
	if err := os.Symlink(to, path); err != nil {
		return os.Rename(blob, path)
	}
	return nil
}

// snapshot is the directory of a commit's files.
func (c *Client) snapshot(r Repo, commit string) string {
	return filepath.Join(c.Cache, r.folder(), "snapshots", commit)
}

func (c *Client) ref(r Repo) string {
	return filepath.Join(c.Cache, r.folder(), "refs", filepath.FromSlash(r.revision()))
}

// Commit returns the commit that a revision was when it was last fetched. It reports whether the
// cache knows one.
func (c *Client) Commit(r Repo) (commit string, ok bool) {
	if isCommit(r.Revision) {
		return r.Revision, true
	}
	data, err := os.ReadFile(c.ref(r))
	commit = strings.TrimSpace(string(data))
	return commit, err == nil && isCommit(commit)
}

// remember notes the commit that a revision is.
func (c *Client) remember(r Repo, commit string) error {
	if isCommit(r.Revision) {
		return nil
	}
	ref := c.ref(r)
	if err := os.MkdirAll(filepath.Dir(ref), 0o777); err != nil {
		return fmt.Errorf("the hub's cache: %w", err)
	}
	f, err := os.CreateTemp(filepath.Dir(ref), ".new-*")
	if err != nil {
		return fmt.Errorf("the hub's cache: %w", err)
	}
	_, err = f.WriteString(commit)
	err = errors.Join(err, f.Chmod(0o644), f.Close())
	if err == nil {
		err = os.Rename(f.Name(), ref)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("the hub's cache: %w", err), os.Remove(f.Name()))
	}
	return nil
}

// Snapshot is a commit of a repository of which files are in the cache.
type Snapshot struct {
	Repo Repo // with the commit as its revision
	Dir  string
	Size int64 // of the files that are here, in bytes
}

// List returns the snapshots in the cache, sorted by name.
func (c *Client) List(kind Kind) (list []Snapshot, err error) {
	dirs, err := filepath.Glob(filepath.Join(c.Cache, string(kind)+"--*", "snapshots", "*"))
	if err != nil {
		return nil, err
	}
	for _, dir := range dirs {
		r, ok := Origin(dir)
		if !ok {
			continue
		}
		s := Snapshot{Repo: r, Dir: dir}
		err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if err != nil {
				return err
			}
			info, err := os.Stat(path) // of the file that a link names
			if err == nil && info.Mode().IsRegular() {
				s.Size += info.Size()
			}
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("the hub's cache: %w", err)
		}
		list = append(list, s)
	}
	return list, nil
}
