//go:build unix

package fsutil

import (
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/sysmem"
)

// Named pipes, devices and directories are rejected without blocking. Symlinks to regular files are
// followed.
func TestOnlyRegularFilesAreOpened(t *testing.T) {
	dir := t.TempDir()
	at := func(name string) string { return filepath.Join(dir, name) }
	require.NoError(t, os.WriteFile(at("file"), []byte("text"), 0o600))
	for _, err := range []error{
		os.Symlink("file", at("link")),
		os.Symlink("/dev/zero", at("device")),
		syscall.Mkfifo(at("pipe"), 0o600),
		os.Mkdir(at("dir"), 0o700),
	} {
		require.NoError(t, err)
	}

	for name, want := range map[string]string{
		"file":    "",
		"link":    "",
		"pipe":    "it is a named pipe, want a regular file",
		"device":  "it is a device, want a regular file",
		"dir":     "directory",
		"nowhere": "no such file",
	} {
		for how, read := range map[string]func() ([]byte, error){
			"ReadFile": func() ([]byte, error) { return ReadFile(at(name)) },
			"DirFS":    func() ([]byte, error) { return fs.ReadFile(DirFS(dir), name) },
		} {
			data, err := read()
			if want == "" {
				require.NoErrorf(t, err, "%s of %s", how, name)
				assert.Equalf(t, "text", string(data), "%s of %s", how, name)
			}

			if want != "" {
				assert.ErrorContainsf(t, err, want, "%s of %s", how, name)
			}
		}
	}

	entries, err := fs.ReadDir(DirFS(dir), ".")
	require.NoError(t, err)
	assert.Len(t, entries, 5)
}

// A file larger than the memory is refused before it is read.
func TestFilesThatDoNotFit(t *testing.T) {
	if sysmem.Available() == math.MaxInt64 {
		t.Skip("the free memory is not known here")
	}

	path := filepath.Join(t.TempDir(), "sparse")
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	if err := os.Truncate(path, 1<<43); err != nil {
		t.Skip("no sparse files here:", err)
	}

	for _, read := range []func() ([]byte, error){
		func() ([]byte, error) { return ReadFile(path) },
		func() ([]byte, error) { return fs.ReadFile(DirFS(filepath.Dir(path)), "sparse") },
	} {
		_, err := read()
		assert.ErrorContains(t, err, "8796.1 GB of memory", "a file of 8 TiB")
	}
}
