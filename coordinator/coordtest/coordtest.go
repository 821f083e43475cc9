// Package coordtest starts coordinator replicas and validates job outputs for tests.
package coordtest

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/internal/replica"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

// Start runs a replica without workers until the test ends, and returns its gRPC and raft
// addresses.
func Start(t *testing.T, id string, join bool, options ...func(*coordinator.Config)) (work, raft string) {
	t.Helper()
	testutil.Watchdog(t)
	workers := testutil.Listen(t)
	replicas := testutil.Listen(t)
	raft = replicas.Addr().String()
	s := job.PaperSettings()
	s.PromptLength = 4
	s.Bottleneck = 2

	cfg := coordinator.Config{
		Settings: s, Nodes: 1, MinNodes: 1, Listener: workers, Out: t.TempDir(),
		HeartbeatTimeout: 5 * time.Second, StepTimeout: time.Minute,
		Version: "test", Logger: slog.New(slog.DiscardHandler),
		Replication: &replica.Replication{
			ID: id, Peers: []replica.Peer{{ID: id, Addr: raft}}, Join: join, Listener: replicas,
		},
	}

	for _, option := range options {
		option(&cfg)
	}

	ctx, stop := context.WithCancel(context.Background())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_, _ = coordinator.Run(ctx, cfg)
	}()
	t.Cleanup(func() {
		stop()
		<-ended
	})
	return workers.Addr().String(), raft
}

// OpenLog opens the raft log in the state directory of a stopped replica.
var OpenLog = replica.OpenStopped
