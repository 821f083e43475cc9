package launch

import (
	"context"
	"encoding/json"
	"errors"
	"flag"
	"math"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

var updateFixture = flag.Bool("update-fixture", false, "regenerate the upgrade fixture")

// The committed output of an earlier build must load, and its job must match the same settings.
func TestUpgrade(t *testing.T) {
	const fixture = "testdata/format1"
	must := func(err error) {
		t.Helper()
		require.NoError(t, err)
	}

	s := job.PaperSettings()
	s.Task = "cb"
	s.Steps = 2
	s.BatchSize = 2
	s.PromptLength = 2
	s.Bottleneck = 1
	s.EvalEvery = -1

	train := func(out string) (*coordinator.Result, error) {
		return Run(t.Context(), Config{Config: coordinator.Config{Settings: s, Out: out}})
	}

	if *updateFixture {
		must(os.RemoveAll(fixture))
		_, err := train(fixture)
		must(err)
		must(os.RemoveAll(fixture + "/tensorboard")) // Its file names contain the host name.
	}

	for _, name := range []string{"adapter.safetensors", "adapter"} {
		_, err := adapter.Read(filepath.Join(fixture, name))
		must(err)
	}

	out := t.TempDir()
	must(os.CopyFS(out, os.DirFS(fixture)))
	res, err := train(out)
	require.NoError(t, err)
	require.Truef(t, res.AlreadyDone, "got %+v", res)
	require.Equal(t, ids.Step(2), res.Steps)

	must(os.WriteFile(out+"/state/format", []byte("999"), 0o600))
	before, err := os.ReadFile(out + "/state/raft.db")
	must(err)
	_, err = train(out)
	assert.ErrorIs(t, err, coordinator.ErrFormat)

	after, _ := os.ReadFile(out + "/state/raft.db")
	assert.Equal(t, after, before, "a rejected log was modified")
}

// An earlier build's interrupted job continues from its recorded settings. The engine may round
// differently by now, but the data order, tokenization and optimizer must give the same losses.
func TestUpgradeUnfinishedJob(t *testing.T) {
	const fixture = "testdata/format1-unfinished"
	if *updateFixture {
		writeUnfinishedFixture(t, fixture)
	}

	out := t.TempDir()
	copyErr := os.CopyFS(out, os.DirFS(fixture))
	f, readErr := outputs.ReadJobFile(out)
	_, adapterErr := adapter.Read(out + "/adapter.safetensors")
	var want []float64
	err := json.Unmarshal(testutil.ReadFile(t, out, "losses.json"), &want)
	require.NoError(t, errors.Join(copyErr, readErr, adapterErr, err))

	// The earlier build can finish the job until this one has continued it.
	stateFormat := func() string { return string(testutil.ReadFile(t, out, "state/format")) }
	original := stateFormat()
	other := *f.Request
	other.Seed++
	_, err = Run(t.Context(), Config{Config: coordinator.Config{Settings: other, Out: out}})
	require.ErrorContains(t, err, "seed")
	assert.Equal(t, original, stateFormat())

	got := trainLosses(t, coordinator.Config{Settings: *f.Request, Out: out, AllowMixedNumerics: true})
	assert.Equal(t, "3\n", stateFormat())
	near := func(a, b float64) bool { return math.Abs(a-b) <= 1e-3*b }
	require.NotZero(t, f.Step)
	require.NotEmpty(t, got)
	assert.Truef(t, slices.EqualFunc(got, want[f.Step:], near),
		"after step %d: got the losses %v, want %v", f.Step, got, want[f.Step:])
}

// trainLosses finishes a job and returns the losses of its new steps.
func trainLosses(t *testing.T, cfg coordinator.Config) (losses []float64) {
	t.Helper()
	cfg.Observer.Step = func(r coordinator.StepRecord) { losses = append(losses, r.Loss()) }
	_, err := Run(t.Context(), Config{Config: cfg})
	require.NoError(t, err)
	return losses
}

func writeUnfinishedFixture(t *testing.T, dir string) {
	s := job.PaperSettings()
	s.Task = "cb"
	s.Steps = 8
	s.Shots = 6
	s.BatchSize = 2
	s.PromptLength = 2
	s.Bottleneck = 1
	s.MaxSourceLength = 24
	s.EvalEvery = 8
	s.EvalFirst = true
	losses, err := json.Marshal(trainLosses(t, coordinator.Config{Settings: s, Out: t.TempDir()}))
	require.NoError(t, errors.Join(err, os.RemoveAll(dir)))

	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	cfg := coordinator.Config{Settings: s, Out: dir}
	cfg.Observer.Step = func(r coordinator.StepRecord) {
		if r.Step == 2 {
			stop()
		}
	}

	_, err = Run(ctx, Config{Config: cfg})
	require.ErrorIs(t, err, context.Canceled, "want an interrupted job")

	testutil.WriteFile(t, dir+"/losses.json", losses)
	require.NoError(t, os.RemoveAll(dir+"/tensorboard"))
}
