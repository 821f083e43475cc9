package job_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/adapter"
)

// loadLog returns what the coordinator logs when it loads a job.
func loadLog(t *testing.T, steps, evalEvery int64) string {
	t.Helper()
	var log strings.Builder
	s := job.PaperSettings()
	s.Steps = steps
	s.EvalEvery = evalEvery
	_, err := job.Load(s, slog.New(slog.NewTextHandler(&log, nil)))
	require.NoError(t, err)
	return log.String()
}

func TestLoadingLogsTheLengthAndNoTime(t *testing.T) {
	assert.Contains(t, loadLog(t, 100, 0), `"job length" steps=100 epochs=3.12`+"\n")
	assert.Contains(t, loadLog(t, 100_000, 0), " epochs=3125\n")
}

func TestPeriodicEvaluationsCountsTheDueSteps(t *testing.T) {
	withFit := job.Spec{}
	withFit.Head = &adapter.HeadConfig{Fit: &adapter.FitConfig{Examples: 10}}

	for _, spec := range []job.Spec{{}, {EvalFirst: true}, withFit} {
		for _, steps := range []int64{1, 2, 6, 7} {
			for _, every := range []int64{-1, 0, 1, 3, 10} {
				spec.Steps = steps
				spec.EvalEvery = every
				spec.StepsPerEpoch = 4
				j := job.Job{Spec: spec}

				var due int64
				for step := range ids.Step(steps + 1) {
					if j.EvalDue(step) {
						due++
					}
				}
				assert.Equalf(t, due, spec.PeriodicEvaluations(), "%+v", spec)
			}
		}
	}
}
