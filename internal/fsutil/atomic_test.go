package fsutil

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestWriteFileAtomic(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "f")
	for _, want := range []string{"first", "second, longer", ""} {
		require.NoError(t, WriteFileAtomic(path, []byte(want)))
		got, err := os.ReadFile(path)
		require.NoError(t, err)
		assert.Equal(t, want, string(got))
	}
	onlyFile(t, dir)

	// A write that fails half-way leaves the old file and nothing else.
	broken := errors.New("broken")
	require.NoError(t, WriteFileAtomic(path, []byte("old")))
	err := WriteAtomic(path, func(w io.Writer) error {
		if _, err := w.Write(make([]byte, 5<<20)); err != nil {
			return err
		}
		return broken
	})
	require.ErrorIs(t, err, broken)
	assert.EqualError(t, err, "write "+path+": broken")

	got, _ := os.ReadFile(path)
	assert.Equal(t, "old", string(got), "the old file became")

	onlyFile(t, dir)
}

func TestWriteFileAtomicRefuses(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "none", "f")
	err := WriteFileAtomic(path, nil)
	require.ErrorIs(t, err, os.ErrNotExist, "missing directory")
	assert.EqualError(t, err, "write "+path+": no such file or directory", "missing directory")

	sub := filepath.Join(dir, "sub")
	require.NoError(t, os.Mkdir(sub, 0o777))
	err = WriteFileAtomic(sub, nil)
	require.Error(t, err, "replacing a directory")
	assert.Truef(t, strings.HasPrefix(err.Error(), "write "+sub+": "), "replacing a directory: error %v", err)

	onlyFile(t, dir)
}

// onlyFile checks that dir has one entry: no temporary file was left.
func onlyFile(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if assert.NoError(t, err) {
		assert.Len(t, entries, 1)
	}
}
