package rootcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/hub/hubtest"
)

// TestPush uploads an exported adapter from a run directory.
func TestPush(t *testing.T) {
	run := t.TempDir()
	prompt := cmdtest.WritePrompt(t, run, "adapter.safetensors", cmdtest.NewPrompt(t))
	cmdtest.MustRun(t, nil, "export", "--adapter", prompt, "--model", cmdtest.ModelDir, "--out",
		filepath.Join(run, "adapter"), "--base-model", "some/model")
	h := hubtest.New(t, nil)
	h.Token = "mine"
	t.Setenv("HF_ENDPOINT", h.URL)
	t.Setenv("HF_TOKEN", "mine")
	t.Setenv("HF_HOME", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "")
	t.Setenv("NO_PROXY", "*")
	out := cmdtest.MustRun(t, nil, "push", run, "o/n", "--private")
	assert.Equal(t, h.URL+"/o/n/commit/"+hubtest.Commit2+"\n", out)

	entries, err := os.ReadDir(filepath.Join(run, "adapter"))
	require.NoError(t, err)
	require.GreaterOrEqual(t, len(entries), 3)

	for _, e := range entries {
		want := testutil.ReadFile(t, run, "adapter", e.Name())
		assert.Equalf(t, string(want), string(h.Files[e.Name()]), "bytes of %s", e.Name())
	}
	assert.Len(t, h.Files, len(entries))

	t.Setenv("HF_TOKEN", "another")
	for args, want := range map[string]string{
		"push " + run + " o/n":           "use a token with write access",
		"push " + t.TempDir() + " o/n":   "found no adapter and no model",
		"push " + run:                    "pass a run directory and a repository",
		"push " + run + " not/a/name/of": "invalid hub name",
	} {
		code, _, errs := cmdtest.Run(t, nil, strings.Fields(args)...)
		assert.NotEqualf(t, cli.ExitDone, code, "dpt %s, %s", args, errs)
		assert.Containsf(t, errs, want, "dpt %s", args)
	}
}

func TestPushUploadsNoLocalPath(t *testing.T) {
	dir := t.TempDir()
	modelDir, err := filepath.Abs(cmdtest.ModelDir)
	require.NoError(t, err)
	run, named := filepath.Join(dir, "run"), filepath.Join(dir, "named")
	file := cmdtest.NewPrompt(t)
	file.Metadata = map[string]string{"base_model": modelDir}
	cmdtest.MustRun(t, nil, "export", cmdtest.WritePrompt(t, dir, "p.safetensors", file), "--out", run)

	code, _, errs := cmdtest.Run(t, nil, "push", run, "o/n")
	assert.NotEqual(t, cli.ExitDone, code)
	assert.Contains(t, errs, "--base-model OWNER/NAME")

	cmdtest.MustRun(t, nil, "export", run, "--format", "adapter", "--base-model", "some/model", "--out", named)
	entries, err := os.ReadDir(named)
	require.NoError(t, err)
	for _, e := range entries {
		assert.NotContains(t, string(testutil.ReadFile(t, named, e.Name())), modelDir, e.Name())
	}
}
