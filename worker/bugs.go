//go:build !injectbugs

package worker

import (
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/model/optim"
)

// injectedBugs does nothing without the build tag injectbugs; see package injected.
type injectedBugs struct{}

func (*injectedBugs) beforeRestore(*trainer, *optim.State) {}

func (*injectedBugs) afterUpdate(*trainer, stepKind, *coordpb.Report) {}
