package fsutil

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func assertFile(t *testing.T, path string, kind os.FileMode, content string) {
	t.Helper()
	info, err := os.Lstat(path)
	require.NoError(t, err)
	assert.Equal(t, kind, info.Mode().Type())
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	assert.Equal(t, content, string(data))
}

func TestPipeIsWrittenThrough(t *testing.T) {
	dir := t.TempDir()
	pipe, link := filepath.Join(dir, "pipe"), filepath.Join(dir, "link")
	require.NoError(t, syscall.Mkfifo(pipe, 0o600))
	require.NoError(t, os.Symlink("pipe", link))
	reader, err := os.OpenFile(pipe, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	require.NoError(t, err)
	defer reader.Close()

	require.NoError(t, WriteFileAtomic(pipe, []byte("one ")))
	require.NoError(t, WriteFileAtomic(link, []byte("two")))
	got, err := io.ReadAll(reader)
	require.NoError(t, err)
	assert.Equal(t, "one two", string(got))
}

func TestLinkIsWrittenThrough(t *testing.T) {
	dir := t.TempDir()
	link := filepath.Join(dir, "sub", "link")
	require.NoError(t, os.Mkdir(filepath.Dir(link), 0o700))
	require.NoError(t, os.Symlink("../target", link))

	for _, content := range []string{"the target is created", "and replaced"} {
		require.NoError(t, WriteFileAtomic(link, []byte(content)))
		assertFile(t, link, os.ModeSymlink, content)
		assertFile(t, filepath.Join(dir, "target"), 0, content)
	}

	loop := filepath.Join(dir, "loop")
	require.NoError(t, os.Symlink("loop", loop))
	assert.ErrorIs(t, WriteFileAtomic(loop, nil), syscall.ELOOP)
}

func TestRedirectedDescriptorKeepsItsOutput(t *testing.T) {
	f, err := os.Create(filepath.Join(t.TempDir(), "out"))
	require.NoError(t, err)
	defer f.Close()
	fmt.Fprint(f, "scores, ")

	require.NoError(t, WriteFileAtomic(fmt.Sprint("/dev/fd/", f.Fd()), []byte("predictions")))
	assertFile(t, f.Name(), 0, "scores, predictions")
}
