package checkpoint

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/fsutil"
)

// swappedFS simulates files that are replaced between a call to Stat and one to Open.
type swappedFS struct{ before, after fstest.MapFS }

func (s swappedFS) Stat(name string) (fs.FileInfo, error) { return s.before.Stat(name) }
func (s swappedFS) Open(name string) (fs.File, error)     { return s.after.Open(name) }

func TestSwappedConfigIsBounded(t *testing.T) {
	_, err := ReadConfigFiles(swappedFS{
		before: fstest.MapFS{configFile: {Data: []byte("{}")}},
		after:  fstest.MapFS{configFile: {Data: make([]byte, maxConfig+1)}},
	})
	assert.ErrorIs(t, err, fsutil.ErrTooLarge)
}

func TestOnlyAnAbsentFileIsMissing(t *testing.T) {
	dir := t.TempDir()
	_, err := OpenModel(dir)
	assert.True(t, fault.IsMissing(err), "an empty directory: %v", err)

	require.NoError(t, os.Symlink(weightsFile, filepath.Join(dir, weightsFile)))
	_, _, err = ModelFiles(fsutil.DirFS(dir))
	assert.ErrorIs(t, err, syscall.ELOOP)

	require.NoError(t, syscall.Mkfifo(filepath.Join(dir, configFile), 0o600))
	_, err = ReadConfigFiles(fsutil.DirFS(dir))
	assert.ErrorContains(t, err, "it is a named pipe")
}
