//go:build injectbugs

package sim

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/injected"
)

// TestInjectedBugs enables one protocol bug at a time and verifies that the checker detects it
// within 1,000 seeds.
func TestInjectedBugs(t *testing.T) {
	for _, b := range []injected.Bug{
		injected.SkipDigestComparison,
		injected.AcceptStaleReport,
		injected.AcceptReportOutOfOrder,
		injected.SkipEvaluationAudit,
		injected.SkipSumCheck,
		injected.ServeStaleRead,
		injected.SkipFileComparison,
		injected.ExitOnInvalidJob,
		injected.TrustSingleFailure,
		injected.SkipQuarantine,
		injected.SkipLogChecksum,
		injected.IgnoreLostDisk,
		injected.SkipBootstrapRecovery,
		injected.KeepStaleState,
		injected.ApplyStepTwice,
	} {
		bug := string(b)
		t.Run(bug, func(t *testing.T) {
			found := false
			newChildRunner(t, bug).runSeeds(t, 1, 1000, func(o outcome) bool {
				found = found || len(o.Violations) > 0
				if found {
					t.Logf("found by seed %d (again: %s): %s", o.Seed, replayCommand(o.Seed, bug), o.Violations[0])
				}
				return !found
			})
			assert.True(t, found, "not found within 1,000 seeds")
		})
	}
}
