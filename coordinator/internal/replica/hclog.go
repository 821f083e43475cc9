package replica

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"slices"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

// hclogTo forwards raft's log to slog. Errors become warnings because raft retries, and everything
// else is logged at debug level.
func hclogTo(logger *slog.Logger) hclog.Logger {
	l := hclog.NewInterceptLogger(&hclog.LoggerOptions{Name: "raft", Level: hclog.Debug, Output: io.Discard})
	l.RegisterSink(&slogSink{logger: logger.With("component", "raft")})
	return l
}

// slogSink is an hclog.SinkAdapter.
type slogSink struct{ logger *slog.Logger }

// unreachable lists the errors that raft repeats while a peer is down.
var unreachable = []string{
	"failed to appendEntries to",
	"failed to heartbeat to",
	"failed to make requestVote RPC",
	"failed to pipeline appendEntries",
	"failed to start pipeline replication to",
	"failed to decode incoming command",
	"failed to flush response",
	"failed to install snapshot",
	"failed to send snapshot to",
	"peer has newer term, stopping replication",
}

// Accept implements hclog.SinkAdapter.
func (s *slogSink) Accept(_ string, level hclog.Level, msg string, args ...any) {
	to := slog.LevelDebug
	if level >= hclog.Error && !slices.Contains(unreachable, msg) && !slices.ContainsFunc(args, isRoutine) {
		to = slog.LevelWarn
	}
	s.logger.Log(context.Background(), to, msg, args...)
}

// isRoutine reports whether a log argument is an expected error: a replica stops without new
// entries to save, or a follower needs a snapshot because its next entry has been compacted.
func isRoutine(arg any) bool {
	err, _ := arg.(error)
	return errors.Is(err, raft.ErrNothingNewToSnapshot) || errors.Is(err, raft.ErrLogNotFound)
}
