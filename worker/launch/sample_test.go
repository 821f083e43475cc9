package launch

import (
	"log/slog"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
)

// Training at this rate ruins the fitted head, so the workers must return to an earlier state.
func TestBestStateIsReportedOnTheWholeSplit(t *testing.T) {
	testutil.Watchdog(t)
	s := topicSettings(t, "dpt", job.HeadAuto, false)
	s.EvalSample = 6
	s.EvalEvery = 2
	s.Steps = 4
	s.HeadLR = 100
	out := t.TempDir()
	res, err := Run(t.Context(), Config{Config: coordinator.Config{
		Settings: s, Out: out, Nodes: 2, Logger: slog.New(slog.DiscardHandler),
	}})
	require.NoError(t, err)
	require.NotEqual(t, res.Steps, res.AdapterStep)
	require.Equal(t, int64(12), res.Untuned.Examples)

	for _, e := range res.Evaluations {
		best := e.Step == res.AdapterStep
		require.Equalf(t, best, e.Sample != nil, "step %d: only the best evaluation has a sample", e.Step)
		assert.Equalf(t, map[bool]int64{true: 12, false: 6}[best], e.Examples, "step %d", e.Step)
		assert.Equalf(t, !best, e.Sampled, "step %d", e.Step)

		if best {
			assert.NotEqual(t, e.Loss, e.Sample.Loss)
			checkInference(t, s, filepath.Join(out, "adapter.safetensors"), e.Loss)
			stored, err := outputs.ReadJob(out)
			require.NoError(t, err)
			assert.Equal(t, int64(12), stored.Best.Examples)
			assert.InDelta(t, e.Loss, stored.Best.Loss, 1e-12)
		}
	}
}
