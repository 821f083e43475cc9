package launch

import (
	"context"
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/modeltest"
)

// probeOf returns the losses in the probe of a run's adapter, and whether that has been written.
func probeOf(t *testing.T, out string) (losses []float64, written bool) {
	var config struct{ Probe struct{ Losses []float64 } }
	data, err := os.ReadFile(filepath.Join(out, "adapter", "config.json"))
	if err == nil {
		require.NoError(t, json.Unmarshal(data, &config))
	}
	return config.Probe.Losses, err == nil
}

func TestModelIsProbedOnlyWhenTheJobStopsOrEnds(t *testing.T) {
	testutil.Watchdog(t)
	s := job.PaperSettings()
	s.Model = modeltest.Dir(t)
	s.Task = "cb"
	s.Steps = 1
	s.BatchSize = 2
	s.PromptLength = 2
	s.EvalEvery = -1
	cfg := Config{Config: coordinator.Config{Settings: s, Out: t.TempDir()}}

	idle := cfg
	idle.RunWorker = func(ctx context.Context, _ int, _ string) error {
		<-ctx.Done()
		return nil
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	stopped := make(chan error, 1)
	go func() {
		_, err := Run(ctx, idle)
		stopped <- err
	}()

	var losses []float64
	testutil.Eventually(t, "the first adapter", func() (written bool) {
		losses, written = probeOf(t, cfg.Out)
		return written
	})
	assert.Empty(t, losses, "while the job runs")

	stop()
	require.ErrorAs(t, <-stopped, new(*coordinator.StoppedError))
	losses, _ = probeOf(t, cfg.Out)
	assert.NotEmpty(t, losses, "after a stop at the same step")

	_, err := Run(t.Context(), cfg)
	require.NoError(t, err)
	losses, _ = probeOf(t, cfg.Out)
	assert.NotEmpty(t, losses, "after the end")
}
