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
	for err, want := range map[error]bool{raft.ErrNothingNewToSnapshot: false, io.ErrShortWrite: true} {
		var log strings.Builder
		hclogTo(slog.New(slog.NewTextHandler(&log, nil))).Error("failed to take snapshot", "error", err)
		assert.Equalf(t, want, strings.Contains(log.String(), "level=WARN"), "%v: got the log %q", err, &log)
	}
}
