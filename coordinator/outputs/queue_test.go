package outputs

import (
	"io"
	"log/slog"
	"syscall"
	"testing"

	"github.com/dptune/dpt/coordinator/job"
)

// An I/O error on the output disk stops the replica, but one on a job's inputs does not.
func TestInputErrorIsNotDiskError(t *testing.T) {
	request, err := job.DefaultSettings().Request()
	if err != nil {
		t.Fatal(err)
	}
	cache := job.Cache{
		Logger:       slog.New(slog.DiscardHandler),
		StartProcess: func() (io.ReadWriteCloser, error) { return nil, syscall.EIO },
	}
	if _, err := cache.Load(t.Context(), "id", "name", request); err == nil || isDiskError(err) {
		t.Errorf("got %v, want an error that leaves the replica running", err)
	}
	if !isDiskError(syscall.EIO) {
		t.Error("EIO is not a disk error")
	}
}
