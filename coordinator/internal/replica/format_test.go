package replica

import (
	"log/slog"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Opening the pipe for reading would block until some other process wrote to it.
func TestNamedPipeIsNoFormat(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, syscall.Mkfifo(filepath.Join(dir, "format"), 0o600))

	_, err := checkFormat(dir)
	assert.ErrorContains(t, err, "regular file")
}

func TestLinkInTheStateDirectoryIsRefused(t *testing.T) {
	for _, name := range []string{"format", "raft.db", "raft.db.shrunk"} {
		dir := t.TempDir()
		target := filepath.Join(t.TempDir(), "missing")
		require.NoError(t, os.Symlink(target, filepath.Join(dir, name)))

		_, err := Open(dir, Storage{}, nil, 0, slog.New(slog.DiscardHandler))
		require.ErrorContains(t, err, name+" is a symbolic link")
		assert.NoFileExists(t, target)
	}
}
