package rootcmd_test

import (
	"archive/zip"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/worker/launch"
)

// Runs of version 0.1.0 give the same predictions and can be exported, but not resumed. That
// version wrote the archive, which must not be regenerated:
//
//	flags="--task cb --shots 4 --batch-size 2 --max-source-length 24 --max-target-length 2"
//	dpt train $flags --out dpt --steps 2 --eval-every 2 --prompt-length 2 \
//		--bottleneck 1 --head linear
//	dpt train $flags --out lora --steps 1 --eval-every -1 --method lora \
//		--lora-r 1 --target-modules q
//
// RUN.predict.json is its prediction for the input below.
func TestRunsOfVersion010(t *testing.T) {
	testutil.Extended(t)
	archive, err := zip.OpenReader("testdata/runs-0.1.0.zip")
	require.NoError(t, err)
	defer archive.Close()

	dir := t.TempDir()
	require.NoError(t, os.CopyFS(dir, archive))

	// The tolerance allows for engines of another numerics class.
	near := func(a, b float64) bool { return cmdtest.Near(a, b, 1e-4) }
	for _, name := range []string{"dpt", "lora"} {
		t.Run(name, func(t *testing.T) {
			dpt := func(args ...string) string {
				t.Helper()
				code, out, errs := cmdtest.RunExact(t, nil, args...)
				require.Zerof(t, code, "dpt %s: %s", strings.Join(args, " "), errs)

				return out
			}
			run := filepath.Join(dir, name)
			exported := filepath.Join(dir, name+"-exported")
			legacy := filepath.Join(run, "prompt.safetensors")
			dpt("export", "--prompt", legacy, "--out", exported)

			type prediction struct{ Probabilities map[string]float64 }
			want := cmdtest.JSONLines[prediction](t, string(testutil.ReadFile(t, run+".predict.json")))[0]
			for _, source := range [][]string{
				{run}, {"--prompt", legacy}, {"--adapter", filepath.Join(run, "adapter")}, {exported},
			} {
				input := []string{"--premise", "Jane sang.", "--hypothesis", "Gus sang."}
				got := cmdtest.JSONLines[prediction](t, dpt(slices.Concat([]string{"predict"}, source, input)...))[0]
				assert.Lenf(t, got.Probabilities, 3, "predict %v", source)
				assert.Truef(t, maps.EqualFunc(got.Probabilities, want.Probabilities, near),
					"predict %v: got %v, want %v", source, got, want)
			}

			for _, args := range [][]string{{"resume", run}, {"train", "--out", run}} {
				code, _, errs := cmdtest.RunExact(t, nil, args...)
				assert.Equal(t, 3, code, args)
				assert.Contains(t, errs, job.ErrOtherFormat.Error(), args)
			}
		})
	}
}

func TestResumeARunOfTheGoAPI(t *testing.T) {
	testutil.Extended(t)
	dir := t.TempDir()
	cmdtest.WriteFile(t, dir, "train.csv", "text,label\ngood,yes\nbad,no\n")
	cmdtest.WriteFile(t, dir, "mine.toml", "name = 'mine'\nsource = '{text}'\nanswer = 'label'\n")
	request := resolver.Request{Task: filepath.Join(dir, "mine.toml"), PromptLength: 2, BatchSize: 2, Steps: 1}
	resolved, err := resolver.Load(t.Context(), request, nil)
	require.NoError(t, err)

	cfg := coordinator.Config{Settings: resolved, Out: t.TempDir(), StateDir: t.TempDir()}
	_, err = launch.Run(t.Context(), launch.Config{Config: cfg})
	require.NoError(t, err)

	code, _, errs := cmdtest.RunExact(t, nil, "resume", cfg.Out, "--steps", "2")
	require.Zero(t, code, errs)
	resumed, err := outputs.ReadJobFile(cfg.Out)
	require.NoError(t, err)
	assert.EqualValues(t, 2, resumed.Step)
}
