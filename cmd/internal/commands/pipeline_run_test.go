package commands_test

import (
	"encoding/csv"
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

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
		assert.Equalf(t, same, got == other,
			"got %s by default and %s with length %s, want a default of 8", got, other, length)
	}

	rows := cmdtest.WriteFile(t, run, "rows.csv", "text,label\nwhere,late\nwhere,early\n")
	got = cmdtest.MustRun(t, nil, "eval", run, "--data", rows)
	assert.Contains(t, got, `"accuracy":50,`)
	assert.Contains(t, got, `"examples":2,"truncated":2`, "want the same valid label for two truncated rows")

	got = cmdtest.MustRun(t, strings.NewReader(table), "predict", run, "--format", "csv")
	assert.Truef(t, strings.HasPrefix(got, "text,label,predicted_label,probability\n"),
		"got %s, want distinct columns", got)

	for input, lines := range map[string]int{"text\n": 1, "text\n\"a\nb\n": 3} {
		got = cmdtest.MustRun(t, strings.NewReader(input), "predict", run, "--format", "tsv")
		assert.Equalf(t, 2*lines, strings.Count(got, "\t"),
			"got %q for %q, want %d lines with two added columns", got, input, lines)
	}

	train := []string{"train", "--model", cmdtest.ModelDir, "--data", rows, "--label-column", "label", "--text-column"}
	for want, args := range map[string][]string{
		"--data is missing": {"eval", run},
		"would overwrite":   {"eval", run, "--data", rows, "--predictions", rows},
		"not valid UTF-8":   {"predict", run, "caf\xe9"},
		"both an input":     append(train, "label"),
		"without braces":    append(train, "{text}"),
	} {
		code, _, stderr := cmdtest.Run(t, nil, args...)
		assert.NotZerof(t, code, "%q: %q", args, stderr)
		assert.Containsf(t, stderr, want, "%q", args)
	}

	p.Metadata["base_model"] = filepath.Join(run, "moved-model")
	cmdtest.WritePrompt(t, run, "adapter.safetensors", p)
	code, _, stderr := cmdtest.RunExact(t, nil, "predict", run, text)
	assert.NotZerof(t, code, "%q", stderr)
	assert.Contains(t, stderr, "moved-model", "want an error that names the base model")
}

// notesRun returns a run directory and its adapter, which classifies the column "text".
func notesRun(t *testing.T, dialect dataset.Dialect) (string, adapter.File) {
	t.Helper()
	task, err := dataset.NewTask(dataset.TaskConfig{
		Name: "notes", Source: "note: {text}", Answer: "label", Dialect: dialect,
		Labels: []dataset.Label{{Data: "early"}, {Data: "late"}},
	})
	require.NoError(t, err)

	run := t.TempDir()
	p := cmdtest.NewPrompt(t)
	p.Metadata = dataset.DescribeTasks([]dataset.Task{task}, dataset.DPT)
	p.Metadata["max_source_length"] = "8"
	p.Metadata["max_target_length"] = "2"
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
		got := cmdtest.MustRun(t, nil, "predict", run, file)
		assert.Equalf(t, want, strings.Count(got, "\n"), "%q: got %s", text, got)

		got = cmdtest.MustRun(t, nil, "predict", run, file, "--format", "csv")
		records, err := csv.NewReader(strings.NewReader(got)).ReadAll()
		require.NoErrorf(t, err, "%q: got %s", text, got)
		assert.Lenf(t, records, 1+want, "%q: got %s", text, got)
	}
}

func TestReadingWithoutHeaderIsReported(t *testing.T) {
	run, _ := notesRun(t, dataset.Dialect{})
	config := cmdtest.WriteFile(t, run, "notes.toml", "name = 'notes'\nsource = 'note: {text}'\nanswer = 'label'\n"+
		"labels = ['early', 'late']\ncolumns = ['text', 'label']")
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
		code, _, stderr := cmdtest.Run(t, nil, append([]string{"predict", run, file, "--task", config}, tc.flags...)...)
		assert.Zerof(t, code, "%+v: %q", tc, stderr)
		assert.Equalf(t, tc.warns, strings.Contains(stderr, "without a header"), "%+v", tc)
	}
}

func TestFinishedRunWithoutProgressIsNotCalledInterrupted(t *testing.T) {
	run := t.TempDir()
	p := cmdtest.NewPrompt(t)
	p.Metadata = map[string]string{"step": "0", "max_target_length": "2"}
	cmdtest.WritePrompt(t, run, "adapter.safetensors", p)
	p.Metadata["step"] = "5"
	cmdtest.WritePrompt(t, run, "final.safetensors", p)

	code, _, stderr := cmdtest.Run(t, nil, "predict", run, "a")
	assert.Zero(t, code, stderr)
	assert.Contains(t, stderr, "because no later step of its run scored better")
	assert.NotContains(t, stderr, "was interrupted")
}

// A run that was interrupted before its first step leaves its initial adapter.
func TestUntrainedAdapterIsReported(t *testing.T) {
	for step, want := range map[string]bool{"0": true, "1": false} {
		run := t.TempDir()
		p := cmdtest.NewPrompt(t)
		p.Metadata = map[string]string{"step": step, "max_target_length": "2"}
		cmdtest.WritePrompt(t, run, "adapter.safetensors", p)
		for _, args := range [][]string{{"predict", run, "a"}, {"export", run, "--out", filepath.Join(run, "out")}} {
			code, _, stderr := cmdtest.Run(t, nil, args...)
			assert.Zerof(t, code, "at step %s: %q", step, stderr)
			assert.Equalf(t, want, strings.Contains(stderr, "from step 0"), "at step %s", step)
		}
	}
}

func TestTablesHaveNoFormulas(t *testing.T) {
	run, _ := notesRun(t, dataset.Dialect{})
	for name, comma := range map[string]string{"csv": ",", "tsv": "\t"} {
		table := strings.ReplaceAll("text,@id\n=1+1,-1\n", ",", comma)
		code, out, errs := cmdtest.Run(t, strings.NewReader(table), "predict", run, "--format", name)
		require.Zero(t, code, errs)
		assert.Regexp(t, "^text,'@id,label,probability\n'=1\\+1,-1,", strings.ReplaceAll(out, comma, ","))
		assert.Regexp(t, "cells=2 .*JSON Lines", errs)

		var exact struct{ Label string }
		require.NoError(t, json.Unmarshal([]byte(cmdtest.MustRun(t, nil, "predict", run, "=1+1")), &exact))
		assert.Contains(t, out, comma+exact.Label+comma)
	}
}
