package commands

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/pipeline"
)

func TestEval(t *testing.T) {
	dir := t.TempDir()
	for _, name := range dataset.Tasks() {
		task, err := dataset.Lookup(name)
		require.NoError(t, err)
		predictions := filepath.Join(dir, name+".jsonl")
		out := cmdtest.MustRun(t, nil, "eval", "--task", name, "--limit", "3", "--max-target-length", "8",
			"--predictions", predictions)
		var report map[string]any
		require.NoErrorf(t, json.Unmarshal([]byte(out), &report), "%s: %q", name, out)

		for _, metric := range task.Metrics() {
			v, ok := report[metric].(float64)
			assert.Truef(t, ok, "%s: %s is %v: %s", name, metric, report[metric], out)
			assert.GreaterOrEqualf(t, v, 0.0, "%s: %s is %v: %s", name, metric, report[metric], out)
			assert.LessOrEqualf(t, v, 100.0, "%s: %s is %v: %s", name, metric, report[metric], out)
		}

		loss, ok := report["loss"].(float64)
		assert.Truef(t, ok, "%s: loss %v", name, report["loss"])
		assert.Positivef(t, loss, "%s: loss %v", name, report["loss"])

		examples := 3.0
		if name == "multirc" { // A sample keeps the answers of a question together.
			examples = 4
		}
		assert.Equalf(t, name, report["task"], "report %s", out)
		assert.Equalf(t, "val", report["split"], "%s: report %s", name, out)
		assert.Equalf(t, "t5", report["template"], "%s: report %s", name, out)
		assert.Equalf(t, examples, report["examples"], "%s: report %s", name, out)

		for _, p := range cmdtest.JSONLines[pipeline.Record](t, string(testutil.ReadFile(t, predictions))) {
			assert.NotEmpty(t, p.ID, name)
			assert.NotEqualf(t, p.Answers == nil, p.Target == "",
				"%s: prediction %+v, want an id and a target or answers", name, p)
		}
	}
}

// The task and template default to the prompt's metadata.
func TestEvalTakesTaskFromPrompt(t *testing.T) {
	p := cmdtest.WritePrompt(t, t.TempDir(), "adapter.safetensors", cmdtest.NewPrompt(t))
	out := cmdtest.MustRun(t, nil, "eval", "--adapter", p, "--limit", "2", "--max-target-length", "8", "--split",
		"train")
	assert.Contains(t, out, `"task":"copa","split":"train","template":"t5","examples":2`,
		"want COPA's train split in the t5 template")
}

// A prompt for several tasks is evaluated on each.
func TestEvalSeveralTasks(t *testing.T) {
	p := cmdtest.NewPrompt(t)
	p.Metadata["task"] = "copa,cb"
	dir := t.TempDir()
	predictions := filepath.Join(dir, "p.jsonl")
	out := cmdtest.MustRun(t, nil, "eval", "--adapter", cmdtest.WritePrompt(t, dir, "adapter.safetensors", p),
		"--limit", "2",
		"--max-target-length", "8", "--predictions", predictions)
	lines := strings.Split(strings.TrimSpace(out), "\n")
	require.Lenf(t, lines, 2, "report %s", out)
	assert.Containsf(t, lines[0], `"task":"copa"`, "report %s", out)
	assert.Containsf(t, lines[1], `"task":"cb"`, "report %s", out)
	assert.Containsf(t, lines[1], `"f1_macro"`, "report %s", out)

	var tasks []string
	for _, p := range cmdtest.JSONLines[pipeline.Record](t, string(testutil.ReadFile(t, predictions))) {
		tasks = append(tasks, p.Task)
	}
	assert.Equal(t, "copa copa cb cb", strings.Join(tasks, " "))
}

func TestEvalCountsTheReferencesOfAnInputAsOneExample(t *testing.T) {
	rows := cmdtest.WriteFile(t, t.TempDir(), "rows.csv", "question,answer\na,one\na,two\nb,three\n")
	out := cmdtest.MustRun(t, nil, "eval", "--data", rows, "--text-column", "question", "--target-column", "answer",
		"--max-target-length", "2")
	assert.Contains(t, out, `"examples":2,`)
	assert.Contains(t, out, `"merged_rows":1`)
}

func TestEvalRefusesUnlabeled(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, os.Mkdir(filepath.Join(dir, "RTE"), 0o700))
	cmdtest.WriteFile(t, dir, "RTE/test.jsonl", `{"premise":"a","hypothesis":"b","idx":0}`+"\n")
	code, _, errs := cmdtest.Run(t, nil, "eval", "--task", "rte", "--data", dir, "--split", "test")
	assert.Equalf(t, cli.ExitFailed, code, "stderr %q", errs)
	assert.Contains(t, errs, "test.jsonl has no labels")
}

// A custom task is evaluated from its task config, and predictions use the dataset's labels.
func TestEvalCustomTask(t *testing.T) {
	dir := t.TempDir()
	description := cmdtest.WriteFile(t, dir, "reviews.toml", `
name = "reviews"
source = "review: {text}"
answer = "rating"
labels = [{data = "good", target = "copy"}, "bad"]
`)

	cmdtest.WriteFile(t, dir, "val.csv", "text,rating\nfine,good\nbroken,bad\n")
	cmdtest.WriteFile(t, dir, "test.csv", "text\nfine\n")
	predictions := filepath.Join(dir, "answers.jsonl")
	out := cmdtest.MustRun(t, nil, "eval", "--task", description, "--max-target-length", "2", "--predictions",
		predictions)
	assert.Contains(t, out, `"accuracy":`)
	assert.Contains(t, out, `"task":"reviews","split":"val"`)

	lines := cmdtest.JSONLines[pipeline.Record](t, string(testutil.ReadFile(t, predictions)))
	require.Len(t, lines, 2)
	assert.Equal(t, "copy", lines[0].Target)
	assert.Equal(t, "1", lines[1].ID)

	code, _, errs := cmdtest.Run(t, nil, "eval", "--task", description, "--split", "test", "--submission", dir)
	assert.Equal(t, 1, code, errs)
	assert.Contains(t, errs, "reviews is not part of SuperGLUE")

	cmdtest.MustRun(t, nil, "eval", "--task", description, "--split", "test", "--max-target-length", "2",
		"--predictions", filepath.Join(dir, "unlabeled.jsonl"))
}
