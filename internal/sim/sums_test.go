package sim

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// The checker verifies that no correct worker is evicted or exits, and that every committed state
// is right. A wrong addend is also proven, whereas a wrong message has two suspects.
func TestWrongSums(t *testing.T) {
	testutil.Extended(t)
	wantLog := map[Byzantine]string{
		WrongAddend: "did not add its contributions to the sum",
		WrongSum:    "disagree about the sums that they exchanged",
	}

	for kind, want := range wantLog {
		for _, head := range []bool{false, true} {
			for _, algorithm := range []string{"ring", "direct"} {
				t.Run(fmt.Sprintf("%s, head %t, %s", kind, head, algorithm), func(t *testing.T) {
					plan := Plan{
						Seed: 1, Replicas: 1, Workers: 3, CommitEvery: 1, CommitWindow: 1,
						Byzantine: kind, Head: head, AllReduce: algorithm,
					}
					rep := runPlan(t, plan, Options{References: references(t), Log: true})
					trace := strings.Join(rep.Trace, "\n")
					require.Empty(t, rep.Violations, trace)
					assert.Contains(t, trace, want)
				})
			}
		}
	}
}
