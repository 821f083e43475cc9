package sim

import (
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
)

// No worker is evicted for its numerics class, and a second class can take over.
func TestMixedNumerics(t *testing.T) {
	for _, kind := range []Byzantine{InvalidGradient, InvalidEvaluation, FalseFailure} {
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
