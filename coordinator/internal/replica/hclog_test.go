package replica

import (
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
)

func TestOnlyRealSnapshotFailuresAreWarnings(t *testing.T) {
	warns := map[error]bool{raft.ErrNothingNewToSnapshot: false, raft.ErrLogNotFound: false, io.ErrShortWrite: true}
	for err, want := range warns {
		var log strings.Builder
		hclogTo(slog.New(slog.NewTextHandler(&log, nil))).Error("failed to take snapshot", "error", err)
		assert.Equalf(t, want, strings.Contains(log.String(), "level=WARN"), "%v: got the log %q", err, &log)
	}
}
