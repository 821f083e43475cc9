package replica

import (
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
