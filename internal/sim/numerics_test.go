package sim

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// Audits within a class evict a Byzantine worker and no other, and a second class can take over.
func TestMixedNumerics(t *testing.T) {
	for _, kind := range []Byzantine{WrongGradient, WrongEvaluation, FalseFailure} {
		plan := ReferencePlan(true)
		plan.Workers = 5
		plan.Byzantine = kind
		plan.OtherNumerics = []string{"w4", "w5"}
		mustPass(t, plan)
	}

	takeover := ReferencePlan(true)
	takeover.OtherNumerics = []string{"w2"}
	takeover.Faults = []Fault{
		{At: time.Second, For: time.Hour, Kind: Crash, Host: "w1"},
		{At: 2 * time.Second, Kind: Join, Host: "w2"},
	}
	rep := mustPass(t, takeover)
	assert.LessOrEqual(t, rep.Took, time.Hour, "the job waited for its original worker")
}
