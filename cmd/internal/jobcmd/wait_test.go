package jobcmd

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
)

func TestWaitDescribesTheBudget(t *testing.T) {
	report := func(evalEvery, bestStep int64) string {
		spec := job.Spec{TrainExamples: 800, BatchSize: 8, StepsPerEpoch: 100, Steps: 20, EvalEvery: evalEvery}
		j := &coordpb.Job{
			Status: "finished", Step: 20, TotalSteps: 20, Spec: spec.Canonical(),
			Best: &coordpb.JobEvaluation{Step: bestStep},
		}
		var out strings.Builder
		require.NoError(t, reportEnd(&out, j))
		return out.String()
	}

	assert.Contains(t, report(10, 10), "\nRead 20% of the 800 training examples.\n")
	assert.Contains(t, report(10, 20), "dpt resume with --steps 40")
	assert.NotContains(t, report(10, 10), "--steps", "an earlier evaluation was the best")
	assert.NotContains(t, report(20, 20), "--steps", "a single evaluation shows no trend")
}
