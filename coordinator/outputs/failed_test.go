package outputs

import (
	"strings"
	"testing"

	"github.com/dptune/dpt/coordinator/fsm"
	"github.com/dptune/dpt/coordinator/ids"
)

func TestFailedErrorListsCommittedSteps(t *testing.T) {
	for committed, want := range []string{
		"or state directory",
		"or state directory (step 1 of 9 is committed and kept in d)",
		"or state directory (steps 1 to 2 of 9 are committed and kept in d)",
	} {
		err := &FailedError{
			Failure:   fsm.Failure{Step: 3, Reason: "why"},
			Committed: ids.Step(committed),
			Total:     9,
			StateDir:  "d",
		}
		if got := err.Error(); !strings.HasSuffix(got, want) {
			t.Errorf("after %d steps: %q, want it to end with %q", committed, got, want)
		}
	}
}

func TestFailedErrorTellsDivergenceFromBadData(t *testing.T) {
	const nan = "pair 0: loss is NaN, want a finite number"
	for failure, want := range map[fsm.Failure]string{
		{Step: 3, Reason: "step 3: " + nan}: "step 3 of 9: " + nan + "; training has probably diverged",
		{Step: 1, Reason: nan}:              "the same data would fail again",
		{Step: 3, Reason: "unknown token"}:  "the same data would fail again",
	} {
		if got := (&FailedError{Failure: failure, Total: 9}).Error(); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}
