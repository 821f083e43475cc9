package steptime

import "time"

const (
	// A group is replaced for speed only if that shortens a step by the fraction minGain and by twice
	// the resolution. Both exceed the tolerances of Choose, so noise cannot reverse a change.
	minGain = 0.04
	// patience is the number of consecutive steps for which a change must be indicated.
	patience = 4
	// regroupTime is the approximate cost of a change, which the steps must have lost by then.
	regroupTime = 250 * time.Millisecond
	// Each change doubles these two thresholds, up to maxBackoff times. Each run of calmSteps steps
	// without a change halves them again.
	maxBackoff = 7
	calmSteps  = 256
	// Whatever the backoff, a group is replaced once two or more steps have taken maxPatience and lost
	// maxLoss, or once they have lost urgentLoss and could be twice as fast.
	maxPatience, maxLoss, urgentLoss = 10 * time.Second, time.Second, 5 * time.Second
)

// IsFaster reports whether next shortens the step by enough to justify a change.
func IsFaster(current, next Estimate) bool {
	gain := current.cost() - next.cost()
	return gain > max(2*resolution, time.Duration(minGain*float64(current.cost())))
}

// IsNoSlower reports whether next is as fast as current, within the accuracy of the estimates.
func IsNoSlower(current, next Estimate) bool {
	return within(next.cost(), current.cost(), groupTolerance)
}

// Hysteresis decides when to replace a group, so that noisy measurements cause few changes. The
// zero value is ready to use.
type Hysteresis struct {
	steps   int           // Consecutive steps for which a change was indicated.
	took    time.Duration // The duration of those steps.
	lost    time.Duration // The time that a change would have saved in those steps.
	backoff int           // The number of recent changes.
	calm    int           // Steps since backoff last changed.
}

// Step records a step of the current group, and reports whether to change to next now. preferred
// means that next is desirable even if it is no faster, for example because it uses the ring.
func (h *Hysteresis) Step(current, next Estimate, preferred bool) (change bool) {
	h.calm++
	if h.calm >= calmSteps {
		h.calm = 0
		h.backoff = max(0, h.backoff-1)
	}

	preferred = preferred && IsNoSlower(current, next)
	if !preferred && !IsFaster(current, next) {
		h.steps = 0
		h.took = 0
		h.lost = 0
		return false
	}

	h.steps++
	h.took += current.Step()
	h.lost += current.cost() - next.cost()
	persistent := h.steps >= patience<<h.backoff && (preferred || h.lost >= regroupTime<<h.backoff)
	urgent := current.Step() >= 2*next.Step() && h.lost >= urgentLoss
	overdue := h.steps >= 2 && h.took >= maxPatience && h.lost >= maxLoss
	if !persistent && !urgent && !overdue {
		return false
	}

	*h = Hysteresis{backoff: min(h.backoff+1, maxBackoff)}
	return true
}
