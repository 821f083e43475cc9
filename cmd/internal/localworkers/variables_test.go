package localworkers

import (
	"context"
	"io"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/cmd/internal/cli"
)

func TestVariablesDoNotStopACoordinatorWithoutLocalWorkers(t *testing.T) {
	t.Setenv("DPT_THREADS", "2")
	t.Setenv("DPT_GPUS", "4")
	nodes := 2
	run := func(args ...string) int {
		var d Devices
		cmd := cli.NewCommand("prog", "", "")
		d.Bind(cmd.Group("Workers"))
		cmd.Run = func(context.Context, cli.IO) error { return d.Check(cmd, &nodes, false) }
		return cli.Run(t.Context(), cmd, args, cli.IO{Err: io.Discard})
	}

	assert.Equal(t, cli.ExitDone, run())
	assert.Equal(t, 2, nodes)
	assert.Equal(t, cli.ExitUsage, run("--threads", "2"))
}
