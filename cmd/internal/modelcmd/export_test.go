package modelcmd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

func TestExport(t *testing.T) {
	dir := t.TempDir()
	p := cmdtest.NewPrompt(t)
	file := cmdtest.WritePrompt(t, dir, "adapter.safetensors", p)
	out := filepath.Join(dir, "deep", "adapter")
	cmdtest.MustRun(t, nil, "export", "--adapter", file, "--out", out, "--base-model", "some/model")
	checkAdapter(t, out, p, "some/model")
	if names := listDir(t, filepath.Dir(out)); !slices.Equal(names, []string{"adapter"}) {
		t.Errorf("unexpected files next to the adapter: %v", names)
	}

	// An empty directory is accepted. One with files needs --force, and then the other files stay.
	empty := filepath.Join(dir, "empty")
	if err := os.Mkdir(empty, 0o700); err != nil {
		t.Fatal(err)
	}
	cmdtest.MustRun(t, nil, "export", "--adapter", file, "--out", empty)
	cmdtest.WriteFile(t, empty, "notes.txt", "mine")
	if code, _, errs := cmdtest.Run(t, nil, "export", "--adapter", file, "--out", empty); code != 1 {
		t.Errorf("into a directory with files: exit %d, stderr %q, want 1", code, errs)
	}
	cmdtest.MustRun(t, nil, "export", "--adapter", file, "--out", empty, "--force", "--base-model", "other")
	checkAdapter(t, empty, p, "other")
	want := []string{"README.md", "adapter_config.json", "adapter_model.safetensors", "notes.txt"}
	if names := listDir(t, empty); !slices.Equal(names, want) {
		t.Errorf("after --force: %v", names)
	}

	for name, want := range map[string]string{"a.onnx": "no export to a .onnx file", "a.gguf": "decoder-only model"} {
		code, _, errs := cmdtest.Run(t, nil, "export", "--adapter", file, "--out", filepath.Join(dir, name))
		if code == 0 || !strings.Contains(errs, want) {
			t.Errorf("--out %s: exit %d, stderr %q, want an error with %q", name, code, errs, want)
		}
	}

	// PEFT's own file reads as a prompt.
	cmdtest.MustRun(t, nil, "predict", "--adapter", filepath.Join(out, "adapter_model.safetensors"))
	cmdtest.MustRun(t, nil, "predict", "--adapter", out)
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
