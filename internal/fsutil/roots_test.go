package fsutil

import (
	"errors"
	"io/fs"
	"os"
	"testing"
)

func TestSymlinkSwap(t *testing.T) {
	root, outside := t.TempDir(), t.TempDir()
	if err := errors.Join(
		os.Mkdir(root+"/data", 0o700), os.WriteFile(root+"/data/file", nil, 0o600),
		os.Symlink(root+"/data/file", root+"/link"), os.WriteFile(outside+"/file", nil, 0o600),
	); err != nil {
		t.Fatal(err)
	}
	roots := Roots{root}
	if _, err := roots.ReadFile(root + "/link"); err != nil {
		t.Errorf("absolute link within the root: %v", err)
	}
	// Swap the directory after the path has been located and before it is accessed.
	if _, err := inRoot(roots, root+"/data/file", func(r *os.Root, rel string) (fs.FileInfo, error) {
		if err := errors.Join(os.RemoveAll(root+"/data"), os.Symlink(outside, root+"/data")); err != nil {
			t.Fatal(err)
		}
		return r.Stat(rel)
	}); err == nil {
		t.Error("a swapped link escaped the root")
	}
	for _, name := range []string{"link", "data", "data/file", "data/missing"} {
		if _, err := roots.DirFS(root).Open(name); !errors.Is(err, ErrOutsideRoots) {
			t.Errorf("%s: got %v, want ErrOutsideRoots", name, err)
		}
	}
}
