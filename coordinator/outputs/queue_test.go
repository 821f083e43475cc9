package outputs

import (
	"io"
	"log/slog"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
)

// An I/O error on the output disk stops the replica, but one on a job's inputs does not.
func TestInputErrorIsNotDiskError(t *testing.T) {
	request, err := job.PaperSettings().Request()
	require.NoError(t, err)
	cache := job.Cache{
		Logger:       slog.New(slog.DiscardHandler),
		StartProcess: func() (io.ReadWriteCloser, error) { return nil, syscall.EIO },
	}
	_, err = cache.Load(t.Context(), "id", "name", request)
	require.Error(t, err)
	assert.Falsef(t, isDiskError(err), "got %v, want an error that leaves the replica running", err)
	assert.True(t, isDiskError(syscall.EIO), "EIO is not a disk error")
}
