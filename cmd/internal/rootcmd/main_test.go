package rootcmd_test

import (
	"os"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/rootcmd"
	"github.com/dptune/dpt/cmd/internal/workercmd"
)

func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == localworkers.Command {
		cli.Main(workercmd.New(), os.Args[2:]) // A training command has started this binary as its worker.
	}
	cmdtest.Main(m, rootcmd.New)
}
