package modelcmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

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
		filepath.Join(run, "adapter"))
	h := hubtest.New(t, nil)
	h.Token = "mine"
	t.Setenv("HF_ENDPOINT", h.URL)
	t.Setenv("HF_TOKEN", "mine")
	t.Setenv("HF_HOME", t.TempDir())
	t.Setenv("HF_HUB_OFFLINE", "")
	t.Setenv("NO_PROXY", "*")
	out := cmdtest.MustRun(t, nil, "push", run, "o/n", "--private")
	if want := h.URL + "/o/n/commit/" + hubtest.Commit2 + "\n"; out != want {
		t.Errorf("printed %q, want %q", out, want)
	}
	entries, err := os.ReadDir(filepath.Join(run, "adapter"))
	if err != nil || len(entries) < 3 {
		t.Fatalf("the adapter has %v, %v", entries, err)
	}
	for _, e := range entries {
		if want := testutil.ReadFile(t, run, "adapter", e.Name()); string(h.Files[e.Name()]) != string(want) {
			t.Errorf("the hub has %d bytes of %s, want %d", len(h.Files[e.Name()]), e.Name(), len(want))
		}
	}
	if len(h.Files) != len(entries) {
		t.Errorf("the hub has %d files, want %d", len(h.Files), len(entries))
	}

	t.Setenv("HF_TOKEN", "another")
	for args, want := range map[string]string{
		"push " + run + " o/n":           "use a token with write access",
		"push " + t.TempDir() + " o/n":   "found no adapter and no model",
		"push " + run:                    "pass a run directory and a repository",
		"push " + run + " not/a/name/of": "invalid hub name",
	} {
		code, _, errs := cmdtest.Run(t, nil, strings.Fields(args)...)
		if code == cli.ExitDone || !strings.Contains(errs, want) {
			t.Errorf("dpt %s: exit %d, %s, want %s", args, code, errs, want)
		}
	}
}
