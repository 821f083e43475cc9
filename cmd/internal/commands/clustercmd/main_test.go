package clustercmd_test

import (
	"testing"

	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/cmd/internal/commands/rootcmd"
)

func TestMain(m *testing.M) { cmdtest.Main(m, rootcmd.New) }
