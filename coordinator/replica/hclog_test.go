package replica

import (
	"io"
	"log/slog"
	"strings"
	"testing"

	"github.com/hashicorp/raft"
)

func TestOnlyRealSnapshotFailuresAreWarnings(t *testing.T) {
	for err, want := range map[error]bool{raft.ErrNothingNewToSnapshot: false, io.ErrShortWrite: true} {
		var log strings.Builder
		hclogTo(slog.New(slog.NewTextHandler(&log, nil))).Error("failed to take snapshot", "error", err)
		if got := strings.Contains(log.String(), "level=WARN"); got != want {
			t.Errorf("%v: got the log %q, want a warning: %v", err, &log, want)
		}
	}
}
