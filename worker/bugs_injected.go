//go:build injectbugs

package worker

import (
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/injected"
	"github.com/dptune/dpt/model/optim"
)

// injectedBugs corrupts a trainer's state if the simulation has enabled a bug.
type injectedBugs struct {
	generation uint64 // The generation of the latest update.
}

// beforeRestore may replace the state that is about to be restored.
func (*injectedBugs) beforeRestore(t *trainer, s *optim.State) {
	if injected.Enabled(injected.KeepStaleState) && t.state.Step > s.Step {
		t.state.Step = s.Step
		*s = t.state
	}
}

// afterUpdate may corrupt the update that has just been applied.
func (b *injectedBugs) afterUpdate(t *trainer, kind stepKind, r *coordpb.Report) {
	if injected.Enabled(injected.SkipDigestComparison) && t.workerID == "w2" && t.state.Step == 4 {
		t.state.Params[0]++
	}

	resumed := r.Generation != b.generation && t.state.Step > 1
	b.generation = r.Generation
	if injected.Enabled(injected.ApplyStepTwice) && resumed {
		t.state.Step--
		_ = kind.update(r) // The same update has just succeeded.
	}
}
