package server

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/internal/leader"
	"github.com/dptune/dpt/coordinator/internal/replicatest"
	"github.com/dptune/dpt/coordinator/internal/statuscache"
	"github.com/dptune/dpt/coordinator/internal/tracker"
)

// A leader ends its sessions just before its term, so a busy writer notices both at once. The
// worker must receive the session's reason, which tells it whether to exit or to reconnect.
func TestSessionReasonSurvivesTheEndOfTheTerm(t *testing.T) {
	node := replicatest.OpenLeader(t, t.TempDir())
	defer node.Close()

	l := leader.New(&leader.Options{Node: node, Status: new(statuscache.Cache), Logger: slog.New(slog.DiscardHandler)})
	l.Close(leader.ErrGaveUp)
	s := &sessions{leader: l, beat: time.Hour, directory: newDirectory()}

	reason := errors.New("the job has failed")
	for range 64 { // A select statement chooses at random among the cases that are ready.
		ctx, end := context.WithCancelCause(t.Context())
		w := tracker.NewWorker(&coordpb.Hello{}, end)
		w.End(reason)
		require.ErrorIs(t, s.write(ctx, nil, w), reason)
	}
}
