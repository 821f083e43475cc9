package local

import (
	"context"
	"errors"
	"strings"
	"testing"

	"google.golang.org/grpc/credentials/insecure"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
)

func TestIncompleteConfig(t *testing.T) {
	for want, cfg := range map[string]coordinator.Config{
		"Config.Out":       {},
		"invalid settings": {Out: t.TempDir()},
		"Config.RunWorker": {Out: t.TempDir(), Credentials: insecure.NewCredentials()},
	} {
		if _, err := Train(t.Context(), Config{Config: cfg}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestWorkerFailureEndsTraining(t *testing.T) {
	failure := errors.New("out of memory")
	for _, queue := range []bool{false, true} {
		_, err := Train(t.Context(), Config{
			Config:    coordinator.Config{Settings: job.DefaultSettings(), Queue: queue, Out: t.TempDir()},
			RunWorker: func(context.Context, int, string) error { return failure },
		})
		if !errors.Is(err, failure) {
			t.Errorf("queue %v: got %v, want the worker's error", queue, err)
		}
	}
}
