package rootcmd_test

import (
	"os"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands/rootcmd"
	"github.com/dptune/dpt/cmd/internal/commands/workercmd"
	"github.com/dptune/dpt/cmd/internal/localworkers"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == localworkers.Command {
		cli.Main(workercmd.New(), os.Args[2:]) // A training command has started this binary as its worker.
	}
	cmdtest.Main(m, rootcmd.New)
}
