package infercmd_test

import (
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/rootcmd"
	"github.com/dptune/dpt/cmd/internal/workercmd"
)

func TestMain(m *testing.M) {
	workercmd.MainIfSubprocess() // dpt train starts its own executable.
	cmdtest.Main(m, rootcmd.New)
}
