package commands

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

// opening fills more than a window of the test encoders, which have 21 tokens.
var opening = strings.Repeat("the soup was ", 10)

// trainOnDocuments trains on texts whose label depends only on their end, and returns the run
// directory.
func trainOnDocuments(t *testing.T, flags ...string) (run string) {
	dir := t.TempDir()
	rows := "text,label\n"
	for i := range 20 {
		rows += opening + strings.Repeat([]string{"cold ", "ok "}[i%2], 8+i) + []string{",no\n", ",yes\n"}[i%2]
	}

	cmdtest.WriteFile(t, dir, "train.csv", rows)
	run = filepath.Join(dir, "run")
	cmdtest.MustRun(t, nil, append([]string{
		"train", "--model", encoders + "mpnet", "--data", filepath.Join(dir, "train.csv"), "--threads", "1",
		"--text-column", "text", "--label-column", "label", "--out", run,
	}, flags...)...)
	return run
}

// probabilityOfYes returns a prediction for the opening followed by a repeated word, and the log.
func probabilityOfYes(t *testing.T, path, word string, repeats int) (float64, string) {
	input := strings.NewReader(`{"text": "` + opening + strings.Repeat(word+" ", repeats) + `"}`)
	code, out, errs := cmdtest.RunExact(t, input, "predict", path)
	require.Zero(t, code, errs)

	type prediction struct{ Probabilities map[string]float64 }
	return cmdtest.JSONLines[prediction](t, out)[0].Probabilities["yes"], errs
}

func TestEncoderReadsTheWholeDocument(t *testing.T) {
	testutil.Extended(t)
	run := trainOnDocuments(t)
	yes, errs := probabilityOfYes(t, run, "ok", 15)
	no, _ := probabilityOfYes(t, run, "cold", 15)
	assert.Greater(t, yes, 0.9)
	assert.Less(t, no, 0.1)
	assert.NotContains(t, errs, "truncated")

	_, errs = probabilityOfYes(t, run, "ok", 5000)
	assert.Contains(t, errs, "truncated", "beyond the limit")

	out := filepath.Join(t.TempDir(), "out")
	code, _, errs := cmdtest.Run(t, nil, "export", run, "--format", "merged", "--out", out)
	assert.NotZero(t, code)
	assert.Contains(t, errs, "use --format adapter, which reads them whole, or train with --max-source-length 21")

	cmdtest.MustRun(t, nil, "export", run, "--base-model", "me/mpnet", "--out", out)
	assert.FileExists(t, filepath.Join(out, "modeling_dpt.py"))
	assert.NoFileExists(t, filepath.Join(out, "modules.json"))
}

func TestClassifierOfShortTextsIsMerged(t *testing.T) {
	testutil.Extended(t)
	encoder, err := filepath.Abs(encoders + "mpnet")
	require.NoError(t, err)
	t.Chdir(t.TempDir())
	rows := "text,label\n" + opening + ",no\n" // One outlier does not change the format.
	for i := range 120 {
		rows += fmt.Sprintf("%s %d,%s\n", []string{"cold", "ok"}[i%2], i, []string{"no", "yes"}[i%2])
	}
	cmdtest.WriteFile(t, ".", "train.csv", rows)
	cmdtest.MustRun(t, nil, "train", "--model", encoder, "--data", "train.csv", "--threads", "1",
		"--text-column", "text", "--label-column", "label", "--out", "run")

	code, _, errs := cmdtest.Run(t, nil, "export", "run", "--out", "out")
	require.Zero(t, code, errs)
	assert.Contains(t, errs, "truncates long inputs")
	assert.Contains(t, string(testutil.ReadFile(t, "out", "README.md")), ".input_ids) > 21:")
	assert.Contains(t, string(testutil.ReadFile(t, "out", "sentence_bert_config.json")), ": 21")
}

func TestMergedClassifierOfT5IsAnEncoder(t *testing.T) {
	t.Chdir(t.TempDir())
	cmdtest.WriteFile(t, ".", "rows.csv", "text,label\nok,yes\ncold,no\n")
	cmdtest.MustRun(t, nil, "train", "--model", cmdtest.ModelDir, "--data", "rows.csv", "--threads", "1", "--method",
		"head", "--text-column", "text", "--label-column", "label", "--eval-every", "-1", "--out", "run")
	cmdtest.MustRun(t, nil, "export", "run", "--format", "merged", "--out", "merged")

	code, _, errs := cmdtest.Run(t, nil, "eval", "--model", "merged", "--data", "rows.csv", "--text-column", "text",
		"--label-column", "label")
	assert.NotZero(t, code)
	assert.Contains(t, errs, "a t5 encoder cannot generate")
}

// An adapter of 0.12 does not record whether its texts were long, so its run's data decides.
func TestEarlierClassifierIsMergedOnlyIfItsTextsWereShort(t *testing.T) {
	encoder, err := filepath.Abs(encoders + "mpnet")
	require.NoError(t, err)
	t.Chdir(t.TempDir())
	for run, c := range map[string]struct{ text, format string }{
		"short": {"", "merged"}, "long": {opening, "adapter"},
	} {
		data := cmdtest.WriteFile(t, ".", run+".csv", fmt.Sprintf("text,label\n%sok,yes\n%[1]scold,no\n", c.text))
		cmdtest.MustRun(t, nil, "train", "--model", encoder, "--data", data, "--threads", "1", "--method", "head",
			"--text-column", "text", "--label-column", "label", "--eval-every", "-1", "--out", run)
		file, err := adapter.Read(run)
		require.NoError(t, err)
		assert.Equal(t, fmt.Sprint(run == "long"), file.Metadata[adapter.LongSourcesKey])
		delete(file.Metadata, adapter.LongSourcesKey)
		require.NoError(t, adapter.Write(filepath.Join(run, adapter.FileName), file))

		args := []string{"export", run}
		if c.format == "adapter" {
			args = append(args, "--base-model", "me/mpnet")
		}
		assert.Equal(t, run+"-"+c.format+"\n", cmdtest.MustRun(t, nil, args...))

		cmdtest.WriteFile(t, ".", data, "text,label\nother,yes\nrows,no\n")
		code, _, errs := cmdtest.Run(t, nil, "export", run, "--out", "unknown")
		assert.NotZero(t, code)
		assert.Contains(t, errs, "use --format adapter, which reads them whole, or --format merged if")
	}
	cmdtest.MustRun(t, nil, "export", "short", "--format", "merged", "--out", "chosen")
}

// An adapter that records no window was trained on truncated texts.
func TestAdapterWithoutWindowsTruncates(t *testing.T) {
	testutil.Extended(t)
	file, err := adapter.Read(trainOnDocuments(t) + "/" + adapter.FileName)
	require.NoError(t, err)
	delete(file.Metadata, adapter.WindowLengthKey)
	file.Metadata["max_source_length"] = "21"
	path := filepath.Join(t.TempDir(), adapter.FileName)
	require.NoError(t, adapter.Write(path, file))

	yes, errs := probabilityOfYes(t, path, "ok", 15)
	no, _ := probabilityOfYes(t, path, "cold", 15)
	assert.Equal(t, yes, no)
	assert.Contains(t, errs, "truncated")
}

func TestWindowsDoNotDependOnWorkers(t *testing.T) {
	train := func(workers string) adapter.File {
		run := trainOnDocuments(t, "--method", "dpt", "--prompt-layers", "all", "--steps", "4", "--batch-size", "6",
			"--nodes", workers)
		file, err := adapter.Read(filepath.Join(run, "final.safetensors"))
		require.NoError(t, err)
		return file
	}

	one := train("1")
	three := train("3")
	require.NotEmpty(t, one.Factors)
	require.NotNil(t, one.Head)
	assert.Equal(t, one.Factors, three.Factors)
	assert.Equal(t, one.Head, three.Head)
}
