package fsutil

import (
	"errors"
	"io/fs"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSymlinkSwap(t *testing.T) {
	root := t.TempDir()
	outside := t.TempDir()
	err := errors.Join(
		os.Mkdir(root+"/data", 0o700), os.WriteFile(root+"/data/file", nil, 0o600),
		os.Symlink(root+"/data/file", root+"/link"), os.WriteFile(outside+"/file", nil, 0o600),
	)
	require.NoError(t, err)
	roots := Roots{root}
	_, err = roots.ReadFile(root + "/link")
	assert.NoError(t, err, "absolute link within the root")

	// Swap the directory after the path has been located and before it is accessed.
	_, err = inRoot(roots, root+"/data/file", func(r *os.Root, rel string) (fs.FileInfo, error) {
		require.NoError(t, errors.Join(os.RemoveAll(root+"/data"), os.Symlink(outside, root+"/data")))
		return r.Stat(rel)
	})
	assert.Error(t, err, "a swapped link escaped the root")

	for _, name := range []string{"link", "data", "data/file", "data/missing"} {
		_, err := roots.DirFS(root).Open(name)
		assert.ErrorIs(t, err, ErrOutsideRoots, name)
	}
}
