package sweepcmd

import (
	"log/slog"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/status/progress"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/testutil"
)

func TestBarOfAFinishedSweepCountsItsLastRun(t *testing.T) {
	t.Setenv("TERM", "xterm")
	terminal := testutil.NewTerminal(t, 80)
	d := display{
		jobs:   []*coordpb.Job{{Status: coordpb.StatusFinished}, {Name: "last"}},
		line:   progress.NewLine(terminal.File),
		logger: slog.New(slog.DiscardHandler),
	}
	d.update(1, &coordpb.JobUpdate{Job: &coordpb.Job{Status: coordpb.StatusRunning, TotalSteps: 4}}, time.Time{})
	d.end(1, &coordpb.Job{Status: coordpb.StatusFinished, Step: 4, Best: &coordpb.JobEvaluation{}})
	d.line.Stop()

	terminal.Read()
	lines := terminal.Lines()
	require.NotEmpty(t, lines)
	assert.Regexp(t, `^100% .* 2 of 2 runs$`, lines[0])
}
