package dataset

import (
	"path/filepath"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Reading a named pipe would block until another process writes to it.
func TestSplitThatIsANamedPipeIsRefused(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, syscall.Mkfifo(filepath.Join(dir, "train.jsonl"), 0o600))
	task, err := Lookup("rte")
	require.NoError(t, err)
	fsys, err := OpenDir(dir)
	require.NoError(t, err)

	_, err = LoadTraining(fsys, task, DPT)
	assert.ErrorContains(t, err, "train.jsonl: it is a named pipe")
}
