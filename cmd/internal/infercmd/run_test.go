package infercmd_test

import (
	"encoding/csv"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
)

func TestRunDirectory(t *testing.T) {
	run, p := notesRun(t, dataset.Dialect{})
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
	for input, lines := range map[string]int{"text\n": 1, "text\n\"a\nb\n": 3} {
		got = cmdtest.MustRun(t, strings.NewReader(input), "predict", run, "--format", "tsv")
		if strings.Count(got, "\t") != 2*lines {
			t.Errorf("got %q for %q, want %d lines with two added columns", got, input, lines)
		}
	}
	train := []string{"train", "--model", cmdtest.ModelDir, "--data", rows, "--label-column", "label", "--text-column"}
	for want, args := range map[string][]string{
		"--data is missing": {"eval", run},
		"would overwrite":   {"eval", run, "--data", rows, "--predictions", rows},
		"not valid UTF-8":   {"predict", run, "caf\xe9"},
		"both an input":     append(train, "label"),
		"without braces":    append(train, "{text}"),
	} {
		if code, _, stderr := cmdtest.Run(t, nil, args...); code == 0 || !strings.Contains(stderr, want) {
			t.Errorf("%q: got exit code %d and %q, want an error with %q", args, code, stderr, want)
		}
	}

	p.Metadata["base_model"] = filepath.Join(run, "moved-model")
	cmdtest.WritePrompt(t, run, "adapter.safetensors", p)
	if code, _, stderr := cmdtest.RunExact(t, nil, "predict", run, text); code == 0 ||
		!strings.Contains(stderr, "moved-model") {
		t.Errorf("got exit code %d and %q, want an error that names the base model", code, stderr)
	}
}

// notesRun returns a run directory and its adapter, which classifies the column "text".
func notesRun(t *testing.T, dialect dataset.Dialect) (string, adapter.File) {
	t.Helper()
	task, err := dataset.NewTask(dataset.TaskConfig{
		Name: "notes", Source: "note: {text}", Answer: "label", Dialect: dialect,
		Labels: []dataset.Label{{Data: "early"}, {Data: "late"}},
	})
	if err != nil {
		t.Fatal(err)
	}
	run, p := t.TempDir(), cmdtest.NewPrompt(t)
	p.Metadata = dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	p.Metadata["max_source_length"], p.Metadata["max_target_length"] = "8", "2"
	cmdtest.WritePrompt(t, run, "adapter.safetensors", p)
	return run, p
}

// Callers join the predictions to their rows by position.
func TestEmptyCellsOfOneColumnArePredicted(t *testing.T) {
	run, _ := notesRun(t, dataset.Dialect{})
	for text, want := range map[string]int{
		"text\na\n\n\nb\n": 4, "text\r\n\r\n\"a\n\nb\"\r\n\r\n": 2, "text,id\na,1\n\nb,2\n": 2,
	} {
		file := cmdtest.WriteFile(t, run, "rows.csv", text)
		if got := cmdtest.MustRun(t, nil, "predict", run, file); strings.Count(got, "\n") != want {
			t.Errorf("%q: got %s, want %d predictions", text, got, want)
		}
		got := cmdtest.MustRun(t, nil, "predict", run, file, "--format", "csv")
		if records, err := csv.NewReader(strings.NewReader(got)).ReadAll(); err != nil || len(records) != 1+want {
			t.Errorf("%q: got %s, %v; want a header and %d rows", text, got, err, want)
		}
	}
}

func TestReadingWithoutHeaderIsReported(t *testing.T) {
	run, _ := notesRun(t, dataset.Dialect{Columns: []string{"text", "label"}})
	for _, tc := range []struct {
		text  string
		flags []string
		warns bool
	}{
		{text: "id,message\n7,a\n", warns: true},
		{text: "id,message\n7,a\n", flags: []string{"--text-column", "message"}},
		{text: "id,text\n7,a\n"},
	} {
		file := cmdtest.WriteFile(t, run, "rows.csv", tc.text)
		code, _, stderr := cmdtest.Run(t, nil, append([]string{"predict", run, file}, tc.flags...)...)
		if code != 0 || strings.Contains(stderr, "without a header") != tc.warns {
			t.Errorf("%+v: got exit code %d and %q", tc, code, stderr)
		}
	}
}

// A run that was interrupted before its first step leaves its initial adapter.
func TestUntrainedAdapterIsReported(t *testing.T) {
	for step, want := range map[string]bool{"0": true, "1": false} {
		run, p := t.TempDir(), cmdtest.NewPrompt(t)
		p.Metadata = map[string]string{"step": step, "max_target_length": "2"}
		cmdtest.WritePrompt(t, run, "adapter.safetensors", p)
		for _, args := range [][]string{{"predict", run, "a"}, {"export", run, "--out", filepath.Join(run, "out")}} {
			code, _, stderr := cmdtest.Run(t, nil, args...)
			if code != 0 || strings.Contains(stderr, "from step 0") != want {
				t.Errorf("%s at step %s: got exit code %d and %q, want a warning: %t",
					args[0], step, code, stderr, want)
			}
		}
	}
}
