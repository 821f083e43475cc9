package outputs

import (
	"slices"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// overviewLines limits the time of an overview to about a second. A longer range is sampled first.
const overviewLines = 100_000

// Overview returns up to limit of the steps in (after, through] for a chart; see [Thin].
func Overview(dir string, after, through int64, limit int) ([]*coordpb.JobStep, error) {
	lines, err := Steps(dir, after, through, max(limit, overviewLines))
	return Thin(StepProtos(lines), limit), err
}

// Thin returns up to limit of the steps, and at least the first and the last. An even sample would miss most
// spikes, so it keeps the largest loss and gradient norm of each stretch, beside its end. The step before each
// stays too: it stands for the omitted ones in a moving average, where the spike then counts as one step.
func Thin(steps []*coordpb.JobStep, limit int) []*coordpb.JobStep {
	last := len(steps) - 1
	if last < max(limit, 2) {
		return steps
	}

	const ends, perStretch = 2, 5
	stretches := int64(max(0, limit-ends) / perStretch)
	span := steps[last].Step - steps[0].Step + 1
	stretchOf := func(i int) int64 { return (steps[i].Step - steps[0].Step) * stretches / span }

	kept := []int{0, last}
	for i := 1; i <= last && stretches > 0; {
		loss, norm := i, i
		for stretch := stretchOf(i); i <= last && stretchOf(i) == stretch; i++ {
			if steps[i].Loss > steps[loss].Loss {
				loss = i
			}
			if steps[i].GradNorm > steps[norm].GradNorm {
				norm = i
			}
		}
		kept = append(kept, loss-1, loss, norm-1, norm, i-1)
	}

	slices.Sort(kept)
	var thinned []*coordpb.JobStep
	for _, i := range slices.Compact(kept) {
		thinned = append(thinned, steps[i])
	}
	return thinned
}
