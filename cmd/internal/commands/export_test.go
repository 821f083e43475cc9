package commands

import (
	"encoding/json"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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
	assert.Equal(t, []string{"adapter"}, listDir(t, filepath.Dir(out)), "unexpected files next to the adapter")

	// An empty directory is accepted. One with files needs --force, and then the other files stay.
	empty := filepath.Join(dir, "empty")
	require.NoError(t, os.Mkdir(empty, 0o700))
	cmdtest.MustRun(t, nil, "export", "--adapter", file, "--out", empty)
	cmdtest.WriteFile(t, empty, "notes.txt", "mine")
	code, _, errs := cmdtest.Run(t, nil, "export", "--adapter", file, "--out", empty)
	assert.Equalf(t, 1, code, "into a directory with files, stderr %q", errs)

	cmdtest.MustRun(t, nil, "export", "--adapter", file, "--out", empty, "--force", "--base-model", "other")
	checkAdapter(t, empty, p, "other")
	want := []string{
		"README.md", "adapter_config.json", "adapter_model.safetensors", "dpt_export_files.json", "notes.txt",
	}
	assert.Equal(t, want, listDir(t, empty), "after --force")

	for name, want := range map[string]string{"a.onnx": "no export to a .onnx file", "a.gguf": "decoder-only model"} {
		code, _, errs := cmdtest.Run(t, nil, "export", "--adapter", file, "--out", filepath.Join(dir, name))
		assert.NotZerof(t, code, "--out %s, stderr %q", name, errs)
		assert.Containsf(t, errs, want, "--out %s", name)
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
	require.NoError(t, json.Unmarshal(data, &config))
	assert.Equal(t, base, config.Base, "adapter_config.json")
	assert.Equal(t, "PROMPT_TUNING", config.Type, "adapter_config.json")
	assert.Equal(t, p.Length, config.Tokens, "adapter_config.json")
	assert.Equal(t, p.Dim, config.Dim, "adapter_config.json")

	got, err := adapter.Read(filepath.Join(dir, "adapter_model.safetensors"))
	require.NoError(t, err)
	assert.Equal(t, p.Embeddings, got.Embeddings, "the adapter's values differ from the prompt's")
}

func listDir(t *testing.T, dir string) []string {
	t.Helper()
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	var names []string
	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

func TestExportRecordsNoLocalPath(t *testing.T) {
	dir := t.TempDir()
	modelDir, err := filepath.Abs(cmdtest.ModelDir)
	require.NoError(t, err)
	file := cmdtest.NewPrompt(t)
	file.Metadata = map[string]string{"base_model": modelDir}
	saved := cmdtest.WritePrompt(t, dir, "p.safetensors", file)
	out := filepath.Join(dir, "out")

	for _, flags := range [][]string{nil, {"--model", cmdtest.ModelDir}} {
		code, _, errs := cmdtest.Run(t, nil, append([]string{"export", saved, "--out", out}, flags...)...)
		assert.NotZero(t, code, flags)
		assert.Contains(t, errs, "--base-model OWNER/NAME", flags)
		assert.NoDirExists(t, out, flags)
	}

	cmdtest.MustRun(t, nil, "export", saved, "--format", "adapter", "--base-model", "some/model", "--out", out)
	for _, name := range listDir(t, out) {
		assert.NotContains(t, string(testutil.ReadFile(t, out, name)), modelDir, name)
	}
}

func TestExportedCardHasTheModuleAndTheBaselines(t *testing.T) {
	run := t.TempDir()
	cmdtest.MustRun(t, nil, "train", "--model", cmdtest.ModelDir, "--task", "cb", "--prompt-layers", "input",
		"--prompt-length", "2", "--bottleneck", "1", "--max-source-length", "8", "--max-target-length", "16",
		"--steps", "1", "--batch-size", "1", "--out", run)
	out := filepath.Join(t.TempDir(), "out")
	cmdtest.MustRun(t, nil, "export", run, "--base-model", "some/model", "--out", out)

	for _, dir := range []string{filepath.Join(run, "adapter"), out} {
		assert.Subset(t, listDir(t, dir), []string{"modeling_dpt.py", "adapter_config.json"}, dir)
		card := string(testutil.ReadFile(t, dir, "README.md"))
		for _, want := range []string{"| evaluation |", "| baseline: majority class |", "| baseline: untuned model"} {
			assert.Contains(t, card, want, dir)
		}
	}
}

func TestExportForPEFTNeedsNoModel(t *testing.T) {
	dir := t.TempDir()
	file := cmdtest.NewPrompt(t)
	file.Metadata = map[string]string{"base_model": filepath.Join(dir, "moved")}
	saved := cmdtest.WritePrompt(t, dir, "p.safetensors", file)
	out := filepath.Join(dir, "out")

	code, _, log := cmdtest.Run(t, nil, "export", saved, "--base-model", "some/model", "--out", out)
	require.Zero(t, code, log)
	assert.Contains(t, log, "only PEFT can load the export")
	checkAdapter(t, out, file, "some/model")
	assert.NotContains(t, listDir(t, out), "modeling_dpt.py")
}

func TestMergedModelsCardFormatsItsInputs(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "train.csv", "q.1,a\nb,c\nd,e\n")
	cmdtest.MustRun(t, nil, "train", "--model", cmdtest.ModelDir, "--data", "train.csv", "--text-column", "q.1",
		"--target-column", "a", "--source-prefix", `say "{q.1}": `, "--method", "lora", "--max-target-length", "7",
		"--steps", "1", "--batch-size", "1", "--threads", "1", "--eval-every", "-1", "--out", "run")
	cmdtest.MustRun(t, nil, "export", "run", "--format", "merged", "--out", "merged")

	card := string(testutil.ReadFile(t, "merged", "README.md"))
	assert.Contains(t, card, `text, _ = fill_template("say \"{{q.1}}\": {q.1}", row, ", ")`)
	assert.Contains(t, card, "\ndef fill_template(")
	assert.Contains(t, card, "tokenizer.all_special_ids", "ByT5 does not flag its padding and end tokens as special")
	assert.NotContains(t, card, "torch")
	assert.Contains(t, card, "max_new_tokens=7,")
}
