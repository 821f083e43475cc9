package infercmd_test

import (
	"testing"

	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands/rootcmd"
	"github.com/dptune/dpt/cmd/internal/commands/workercmd"
)

func TestMain(m *testing.M) {
	workercmd.MainIfSubprocess() // dpt train starts its own executable.
	cmdtest.Main(m, rootcmd.New)
}
