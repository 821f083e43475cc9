package outputs

import (
	"iter"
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

// Thin returns up to limit of the steps, and at least the first and the last. Most are evenly spread. Those would
// miss most spikes, so a quarter of the limit is for the largest loss and gradient norm of each stretch. The step
// before each stays too: it stands for the omitted ones in a moving average, where the spike then counts as one step.
func Thin(steps []*coordpb.JobStep, limit int) []*coordpb.JobStep {
	if len(steps) <= max(limit, 2) {
		return steps
	}

	const perStretch = 4
	withSpikes := limit / 4 / perStretch
	kept := []int{0}
	for _, end := range stretches(steps, max(1, limit-1-withSpikes*perStretch)) {
		kept = append(kept, end)
	}
	for start, end := range stretches(steps, withSpikes) {
		loss, norm := start, start
		for i := start; i <= end; i++ {
			if steps[i].Loss > steps[loss].Loss {
				loss = i
			}
			if steps[i].GradNorm > steps[norm].GradNorm {
				norm = i
			}
		}
		kept = append(kept, loss-1, loss, norm-1, norm)
	}

	slices.Sort(kept)
	var thinned []*coordpb.JobStep
	for _, i := range slices.Compact(kept) {
		thinned = append(thinned, steps[i])
	}
	return thinned
}

// stretches divides the steps after the first into up to n stretches of equally many step numbers. It yields the
// first and the last index of each.
func stretches(steps []*coordpb.JobStep, n int) iter.Seq2[int, int] {
	last := len(steps) - 1
	span := steps[last].Step - steps[0].Step + 1
	stretchOf := func(i int) int64 { return (steps[i].Step - steps[0].Step) * int64(n) / span }
	return func(yield func(int, int) bool) {
		for start, end := 1, 1; end <= last && n > 0; end++ {
			if end < last && stretchOf(end+1) == stretchOf(end) {
				continue
			}
			if !yield(start, end) {
				return
			}
			start = end + 1
		}
	}
}
