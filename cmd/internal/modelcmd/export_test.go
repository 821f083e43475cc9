package modelcmd

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

func TestExport(t *testing.T) {
	dir := t.TempDir()
	p := cmdtest.NewPrompt(t)
	file := cmdtest.WritePrompt(t, dir, "prompt.safetensors", p)
	out := filepath.Join(dir, "deep", "adapter")
	cmdtest.MustRun(t, nil, "export", "--prompt", file, "--format", "peft", "--out", out, "--base-model", "some/model")
	checkAdapter(t, out, p, "some/model")
	if names := listDir(t, filepath.Dir(out)); !slices.Equal(names, []string{"adapter"}) {
		t.Errorf("unexpected files next to the adapter: %v", names)
	}

	// An empty directory is accepted. One with files needs --force, and then the other files stay.
	empty := filepath.Join(dir, "empty")
	if err := os.Mkdir(empty, 0o700); err != nil {
		t.Fatal(err)
	}
	cmdtest.MustRun(t, nil, "export", "--prompt", file, "--out", empty)
	cmdtest.WriteFile(t, empty, "notes.txt", "mine")
	if code, _, errs := cmdtest.Run(t, nil, "export", "--prompt", file, "--out", empty); code != 1 {
		t.Errorf("into a directory with files: exit %d, stderr %q, want 1", code, errs)
	}
	cmdtest.MustRun(t, nil, "export", "--prompt", file, "--out", empty, "--force", "--base-model", "other")
	checkAdapter(t, empty, p, "other")
	want := []string{"README.md", "adapter_config.json", "adapter_model.safetensors", "notes.txt"}
	if names := listDir(t, empty); !slices.Equal(names, want) {
		t.Errorf("after --force: %v", names)
	}

	// The other format is the file that a run writes.
	again := filepath.Join(dir, "again.safetensors")
	cmdtest.MustRun(t, nil, "export", "--prompt", file, "--format", "prompt", "--out", again)
	if !bytes.Equal(testutil.ReadFile(t, again), testutil.ReadFile(t, file)) {
		t.Error("the exported prompt differs from the original")
	}
	if code, _, errs := cmdtest.Run(t, nil, "export", "--prompt", file, "--format", "prompt", "--out",
		again); code != 1 ||
		!strings.Contains(errs, "choose a new file or pass --force") {
		t.Errorf("existing file: exit %d, stderr %q, want 1", code, errs)
	}

	// PEFT's own file reads as a prompt.
	cmdtest.MustRun(t, nil, "predict", "--prompt", filepath.Join(out, "adapter_model.safetensors"))
	cmdtest.MustRun(t, nil, "predict", "--prompt", out)
}

func TestExportRequiresOneSource(t *testing.T) {
	file := cmdtest.WritePrompt(t, t.TempDir(), "prompt.safetensors", cmdtest.NewPrompt(t))
	for _, test := range []struct {
		args []string
		want string
	}{
		{nil, "pass --prompt FILE, --coord ADDRESS or --state DIR"},
		{[]string{"--prompt", file, "--state", "."}, "--prompt and --state are mutually exclusive"},
		{[]string{"--state", ".", "--best", "--step", "3"}, "--best and --step 3"},
		{[]string{"--prompt", file, "--job", "j"}, "require --coord or --state"},
	} {
		code, _, errs := cmdtest.Run(t, nil, append([]string{"export", "--out", "x"}, test.args...)...)
		if code != cli.ExitUsage || !strings.Contains(errs, test.want) {
			t.Errorf("%v: exit %d, %s, want %d and %q", test.args, code, errs, cli.ExitUsage, test.want)
		}
	}
	code, _, errs := cmdtest.Run(t, nil, "export", "--out", "x", "--state", t.TempDir())
	if code != cli.ExitFailed || !strings.Contains(errs, "found no raft log") {
		t.Errorf("a directory without a log: exit %d, %s", code, errs)
	}
}

func checkAdapter(t *testing.T, dir string, p adapter.File, base string) {
	t.Helper()
	data := testutil.ReadFile(t, dir, "adapter_config.json")
	var config struct {
		Base   string `json:"base_model_name_or_path"`
		Type   string `json:"peft_type"`
		Tokens int    `json:"num_virtual_tokens"`
		Dim    int    `json:"token_dim"`
	}
	if err := json.Unmarshal(data, &config); err != nil {
		t.Fatal(err)
	}
	if config.Base != base || config.Type != "PROMPT_TUNING" || config.Tokens != p.Length || config.Dim != p.Dim {
		t.Errorf("adapter_config.json: %+v", config)
	}
	got, err := adapter.Read(filepath.Join(dir, "adapter_model.safetensors"))
	if err != nil {
		t.Fatal(err)
	}
	if !slices.Equal(got.Embeddings, p.Embeddings) {
		t.Error("the adapter's values differ from the prompt's")
	}
}

func listDir(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}
