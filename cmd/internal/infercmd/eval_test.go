package infercmd

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
)

func TestEval(t *testing.T) {
	dir := t.TempDir()
	for _, name := range dataset.Tasks() {
		task, err := dataset.Lookup(name)
		if err != nil {
			t.Fatal(err)
		}
		predictions := filepath.Join(dir, name+".jsonl")
		out := cmdtest.MustRun(t, nil, "eval", "--task", name, "--limit", "3", "--max-target-length", "4",
			"--predictions", predictions)
		var report map[string]any
		if err := json.Unmarshal([]byte(out), &report); err != nil {
			t.Fatalf("%s: %q: %v", name, out, err)
		}
		for _, metric := range task.Metrics() {
			if v, ok := report[metric].(float64); !ok || v < 0 || v > 100 {
				t.Errorf("%s: %s is %v, want a percentage: %s", name, metric, report[metric], out)
			}
		}
		if loss, ok := report["loss"].(float64); !ok || loss <= 0 {
			t.Errorf("%s: loss %v, want a positive number", name, report["loss"])
		}
		examples := 3.0
		if name == "multirc" { // A sample keeps the answers of a question together.
			examples = 4
		}
		if report["task"] != name || report["split"] != "val" || report["template"] != "dpt" ||
			report["examples"] != examples {
			t.Errorf("%s: report %s", name, out)
		}
		for _, p := range cmdtest.JSONLines[prediction](t, string(testutil.ReadFile(t, predictions))) {
			if p.ID == "" || (p.Target == "") == (p.Answers == nil) {
				t.Errorf("%s: prediction %+v, want an id and a target or answers", name, p)
			}
		}
	}
}

// The task and template default to the prompt's metadata.
func TestEvalTakesTaskFromPrompt(t *testing.T) {
	p := cmdtest.WritePrompt(t, t.TempDir(), "adapter.safetensors", cmdtest.NewPrompt(t))
	out := cmdtest.MustRun(t, nil, "eval", "--adapter", p, "--limit", "2", "--max-target-length", "2", "--split",
		"train")
	if !strings.Contains(out, `"task":"copa","split":"train","template":"t5","examples":2`) {
		t.Errorf("report %s, want COPA's train split in the t5 template", out)
	}
}

// A prompt for several tasks is evaluated on each.
func TestEvalSeveralTasks(t *testing.T) {
	p := cmdtest.NewPrompt(t)
	p.Metadata["task"] = "copa,cb"
	dir := t.TempDir()
	predictions := filepath.Join(dir, "p.jsonl")
	out := cmdtest.MustRun(t, nil, "eval", "--adapter", cmdtest.WritePrompt(t, dir, "adapter.safetensors", p),
		"--limit", "2",
		"--max-target-length", "2", "--predictions", predictions)
	lines := strings.Split(strings.TrimSpace(out), "\n")
	if len(lines) != 2 || !strings.Contains(lines[0], `"task":"copa"`) || !strings.Contains(lines[1], `"task":"cb"`) ||
		!strings.Contains(lines[1], `"f1_macro"`) {
		t.Errorf("report %s, want a line of COPA and one of CB", out)
	}
	var tasks []string
	for _, p := range cmdtest.JSONLines[prediction](t, string(testutil.ReadFile(t, predictions))) {
		tasks = append(tasks, p.Task)
	}
	if got := strings.Join(tasks, " "); got != "copa copa cb cb" {
		t.Errorf("predictions of %s", got)
	}
}

func TestEvalRefusesUnlabeled(t *testing.T) {
	dir := t.TempDir()
	if err := os.Mkdir(filepath.Join(dir, "RTE"), 0o700); err != nil {
		t.Fatal(err)
	}
	cmdtest.WriteFile(t, dir, "RTE/test.jsonl", `{"premise":"a","hypothesis":"b","idx":0}`+"\n")
	code, _, errs := cmdtest.Run(t, nil, "eval", "--task", "rte", "--data", dir, "--split", "test")
	if code != cli.ExitFailed || !strings.Contains(errs, "split test of rte has no labels") {
		t.Errorf("exit %d, stderr %q", code, errs)
	}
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
	if !strings.Contains(out, `"accuracy":`) || !strings.Contains(out, `"task":"reviews","split":"val"`) {
		t.Errorf("report %s, want the accuracy of reviews", out)
	}
	if lines := cmdtest.JSONLines[prediction](t, string(testutil.ReadFile(t, predictions))); len(lines) != 2 ||
		lines[0].Target != "copy" || lines[1].ID != "1" {
		t.Errorf("predictions %+v", lines)
	}
	code, _, errs := cmdtest.Run(t, nil, "eval", "--task", description, "--split", "test", "--submission", dir)
	if code != 1 || !strings.Contains(errs, "reviews is not part of SuperGLUE") {
		t.Errorf("exit %d: %s; want a refusal of the submission", code, errs)
	}
	cmdtest.MustRun(t, nil, "eval", "--task", description, "--split", "test", "--max-target-length", "2",
		"--predictions", filepath.Join(dir, "unlabeled.jsonl"))
}

// A split without labels gives a file for the leaderboard.
func TestEvalSubmission(t *testing.T) {
	dir := t.TempDir()
	args := []string{"eval", "--task", "cb,wsc", "--split", "test", "--limit", "3", "--max-target-length", "2"}
	if code, out, errs := cmdtest.Run(t, nil, args...); code != 1 || !strings.Contains(errs, "--submission DIR") {
		t.Errorf("exit %d: %s%s; want one that names --submission", code, out, errs)
	}
	cmdtest.MustRun(t, nil, append(args, "--submission", dir)...)
	for _, file := range []string{"CB.jsonl", "WSC.jsonl"} {
		text := string(testutil.ReadFile(t, filepath.Join(dir, file)))
		if strings.Count(text, "\n") != 3 || !strings.HasPrefix(text, `{"idx":39,"label":"`) {
			t.Errorf("%s holds %s, want three lines with idx and label", file, text)
		}
	}
}
