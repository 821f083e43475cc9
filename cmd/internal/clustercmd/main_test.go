package clustercmd_test

import (
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/rootcmd"
)

func TestMain(m *testing.M) { cmdtest.Main(m, rootcmd.New) }
