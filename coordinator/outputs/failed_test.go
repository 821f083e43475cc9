package outputs

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/internal/fsm"
)

func TestFailedErrorListsCommittedSteps(t *testing.T) {
	for committed, want := range []string{
		"why",
		"why (step 1 of 9 is committed and kept in d)",
		"why (steps 1 to 2 of 9 are committed and kept in d)",
	} {
		err := &FailedError{
			Failure:   fsm.Failure{Step: 3, Reason: "why"},
			Committed: ids.Step(committed),
			Total:     9,
			StateDir:  "d",
		}
		got := err.Error()
		assert.Truef(t, strings.HasSuffix(got, want),
			"after %d steps: %q, want it to end with %q", committed, got, want)
	}
}
