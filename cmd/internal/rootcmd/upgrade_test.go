package rootcmd_test

import (
	"archive/zip"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

// Runs of version 0.1.0 give the same predictions, and can be exported and extended. That version
// wrote the archive, which must not be regenerated:
//
//	flags="--task cb --shots 4 --batch-size 2 --max-source-length 24 --max-target-length 2"
//	dpt train $flags --out dpt --steps 2 --eval-every 2 --prompt-length 2 \
//		--bottleneck 1 --head linear
//	dpt train $flags --out lora --steps 1 --eval-every -1 --method lora \
//		--lora-r 1 --target-modules q
//
// RUN.predict.json is its prediction for the input below, and RUN.extended.jsonl is metrics.jsonl
// after dpt resume --steps 5.
func TestRunsOfVersion010(t *testing.T) {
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

			dpt("resume", "--steps", "5", "--allow-mixed-numerics", run)
			losses := func(path string) (list []float64) {
				for _, l := range cmdtest.JSONLines[outputs.StepLine](t, string(testutil.ReadFile(t, path))) {
					list = append(list, l.Loss)
				}
				return list
			}

			gotLosses := losses(filepath.Join(run, "metrics.jsonl"))
			wantLosses := losses(run + ".extended.jsonl")
			assert.Len(t, gotLosses, 5)
			assert.Truef(t, slices.EqualFunc(gotLosses, wantLosses, near),
				"got the losses %v, want %v", gotLosses, wantLosses)

			_, err := adapter.Read(filepath.Join(run, "adapter.safetensors"))
			assert.NoError(t, err)

			_, err = os.Stat(legacy)
			assert.ErrorIsf(t, err, fs.ErrNotExist, "the outdated %s remains", legacy)
		})
	}
}
