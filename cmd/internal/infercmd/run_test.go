package infercmd_test

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
)

func TestRunDirectory(t *testing.T) {
	task, err := dataset.NewTask(dataset.TaskConfig{
		Name: "notes", Source: "note: {text}", Answer: "label",
		Labels: []dataset.Label{{Data: "early"}, {Data: "late"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	run, p := t.TempDir(), cmdtest.NewPrompt(t)
	p.Metadata = dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	p.Metadata["max_source_length"], p.Metadata["max_target_length"] = "8", "2"
	cmdtest.WritePrompt(t, run, "prompt.safetensors", p)

	const text, table = "The lamp is on and the road goes on.", "text,label\na,late\n"
	got := cmdtest.MustRun(t, nil, "predict", run, text)
	for length, same := range map[string]bool{"8": true, "256": false} {
		other := cmdtest.MustRun(t, nil, "predict", run, "--text", text, "--max-source-length", length)
		if (got == other) != same {
			t.Errorf("got %s by default and %s with length %s, want a default of 8", got, other, length)
		}
	}
	rows := cmdtest.WriteFile(t, run, "rows.csv", "text,label\nwhere,late\nwhere,early\n")
	got = cmdtest.MustRun(t, nil, "eval", run, "--data", rows)
	if !strings.Contains(got, `"accuracy":50,`) || !strings.Contains(got, `"examples":2,"truncated":2`) {
		t.Errorf("got %s, want the same valid label for two truncated rows", got)
	}
	got = cmdtest.MustRun(t, strings.NewReader(table), "predict", run, "--format", "csv")
	if !strings.HasPrefix(got, "text,label,predicted_label,probability\n") {
		t.Errorf("got %s, want distinct columns", got)
	}

	p.Metadata["base_model"] = filepath.Join(run, "moved-model")
	cmdtest.WritePrompt(t, run, "prompt.safetensors", p)
	if code, _, stderr := cmdtest.RunExact(t, nil, "predict", run, text); code == 0 ||
		!strings.Contains(stderr, "moved-model") {
		t.Errorf("got exit code %d and %q, want an error that names the base model", code, stderr)
	}
}
