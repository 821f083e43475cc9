package commands_test

import (
	"encoding/json"
	"fmt"
	"math"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/modeltest"
)

// writeStudy writes training and test files of three classes, and returns their directory.
func writeStudy(t *testing.T) string {
	dir := t.TempDir()
	for name, rows := range map[string]int{"train": 60, "test": 9} {
		text := "text,label\n"
		for i := range rows {
			text += fmt.Sprintf("%s %d %s,%d\n", name, i, strings.Repeat("abc"[i%3:][:1], i%7), i%3)
		}
		cmdtest.WriteFile(t, dir, name+".csv", text)
	}
	return dir
}

func TestSweepGetsTestScoresAndPredictionsSufficeForErrors(t *testing.T) {
	data := writeStudy(t)
	out := filepath.Join(t.TempDir(), "sweep")
	cmdtest.MustRun(t, nil, append(strings.Fields("sweep --methods dpt --seeds 1,2 --steps 2 --batch-size 2 "+
		"--threads 1 --text-column text --label-column label --head linear"),
		"--out", out, "--data", data+"/train.csv", "--model", modeltest.Dir(t))...)

	code, _, stderr := cmdtest.Run(t, nil, "eval", out, "--limit", "3")
	assert.Equal(t, cli.ExitUsage, code)
	assert.Contains(t, stderr, "pass --split test")
	_, _, stderr = cmdtest.Run(t, nil, "eval", out, "--data", data+"/train.csv")
	assert.Contains(t, stderr, "were trained on")

	code, table, stderr := cmdtest.Run(t, nil, "eval", out, "--split", "test")
	require.Zero(t, code, stderr)
	assert.Equal(t, 2, strings.Count(stderr, "scoring the test rows"))
	assert.Contains(t, table, "the rows are from "+filepath.Base(data)+"/test.csv.")
	_, again, stderr := cmdtest.Run(t, nil, "eval", out, "--data", data+"/test.csv")
	assert.NotContains(t, stderr, "scoring the test rows")
	assert.Equal(t, table, again)

	runs, err := filepath.Glob(filepath.Join(out, "runs", "*"))
	require.NoError(t, err)
	require.Len(t, runs, 2)
	file := cmdtest.WriteFile(t, t.TempDir(), "p.jsonl", `{"id":"0","prediction":"1"}`+"\n")
	var right [2]float64
	for i, run := range runs {
		cmdtest.MustRun(t, nil, "eval", run, "--split", "test", "--predictions", file)
		predicted := cmdtest.JSONLines[map[string]any](t, string(testutil.ReadFile(t, file)))
		require.Len(t, predicted, 9)
		for row, p := range predicted {
			assert.NotContains(t, p, "label")
			assert.Contains(t, p["input"], fmt.Sprint("test ", row))
			assert.Equal(t, fmt.Sprint(row%3), p["true_label"])
			assert.InDelta(t, 2.0/3, p["probability"], 1.0/3)
			if p["predicted_label"] == p["true_label"] {
				right[i] += 100.0 / 9
			}
		}
	}
	assert.Contains(t, table, fmt.Sprintf("%.2f ± %.2f", (right[0]+right[1])/2, math.Abs(right[0]-right[1])/math.Sqrt2))
}

func TestFinishedSweepGetsIntervalsAndMoreMetrics(t *testing.T) {
	data := writeStudy(t)
	out := filepath.Join(t.TempDir(), "sweep")
	trained := cmdtest.MustRun(t, nil, append(strings.Fields("sweep --methods head --seeds 1 --threads 1 "+
		"--text-column text --label-column label --metrics accuracy"),
		"--out", out, "--data", data+"/train.csv", "--model", modeltest.Dir(t))...)
	interval := regexp.MustCompile(`\d \[\d.*\]`)
	require.Regexp(t, interval, trained)

	// Earlier releases kept no tally.
	files, err := filepath.Glob(filepath.Join(out, "runs", "*", "eval.jsonl"))
	require.NoError(t, err)
	tally := regexp.MustCompile(`,"tally":"[^"]*"`)
	testutil.WriteFile(t, files[0], tally.ReplaceAll(testutil.ReadFile(t, files[0]), nil))
	old := cmdtest.MustRun(t, nil, "report", out)
	assert.NotRegexp(t, interval, old)
	assert.Contains(t, old, "run dpt eval DIR on")
	assert.Equal(t, interval.FindString(trained), interval.FindString(cmdtest.MustRun(t, nil, "eval", out)))

	assert.Contains(t, cmdtest.MustRun(t, nil, "eval", out, "--metrics", "f1_macro"), "f1_macro")
	_, table, stderr := cmdtest.Run(t, nil, "eval", out)
	assert.NotContains(t, stderr, "scoring")
	assert.Contains(t, table, "f1_macro")

	unseen := cmdtest.WriteFile(t, data, "other.csv", "text,label\nx,0\ny,1\nz,7\nzz,7\n")
	assert.Contains(t, cmdtest.MustRun(t, nil, "eval", out, "--data", unseen), "2 of the 4 rows have a label that")
	assert.Contains(t, cmdtest.MustRun(t, nil, "eval", out, "--split", "test", "--limit", "6"), "sample of 6")
	assert.Contains(t, cmdtest.MustRun(t, nil, "eval", out, "--split", "test"), "test accuracy (9 rows)")
}

func TestCrossValidatedRunAccountsForItsErrors(t *testing.T) {
	out := filepath.Join(t.TempDir(), "run")
	cmdtest.MustRun(t, nil, append(strings.Fields("train --method head --text-column text --label-column label"),
		"--out", out, "--data", writeStudy(t)+"/train.csv", "--model", modeltest.Dir(t))...)

	var got struct {
		dataset.Report
		Accuracy   float64
		Examples   int
		Intervals  map[string][2]float64
		ChoseState bool `json:"chose_state"`
	}
	require.NoError(t, json.Unmarshal([]byte(cmdtest.MustRun(t, nil, "eval", out, "--report")), &got))
	right := got.Examples
	for _, c := range got.Confusions {
		right -= c.Count
	}
	assert.Equal(t, 60, got.Examples)
	assert.InDelta(t, got.Accuracy, 100*float64(right)/60, 1e-9)
	assert.Len(t, got.Classes, 3)
	assert.Less(t, got.Intervals["accuracy"][0], got.Accuracy)
	assert.True(t, got.ChoseState)
}

func TestEveryNameOfTheChosenStateIsMarked(t *testing.T) {
	out := filepath.Join(t.TempDir(), "run")
	cmdtest.MustRun(t, nil, append(strings.Fields("train --steps 2 --eval-every 1 --batch-size 1 --prompt-length 2 "+
		"--threads 1 --head lm --text-column text --label-column label"),
		"--out", out, "--data", writeStudy(t)+"/train.csv", "--model", modeltest.Dir(t))...)

	isMarked := map[string]bool{"": true, "/adapter": true, "/adapter/": true, "/final.safetensors": false}
	for name, want := range isMarked {
		scores := cmdtest.MustRun(t, nil, "eval", out+name)
		assert.Equal(t, want, strings.Contains(scores, `"chose_state":true`), name)
	}
}
