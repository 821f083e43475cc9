package report

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
)

// tallyOf scores 200 rows of two labels. Those in [from, to) are predicted wrongly.
func tallyOf(t *testing.T, from, to int) dataset.Tally {
	task, err := dataset.NewTask(dataset.TaskConfig{
		Name: "t", Source: "{x}", Answer: "y", Labels: []dataset.Label{{Data: "a"}, {Data: "b"}},
		Metrics: []string{"accuracy", "f1_macro"},
	})
	require.NoError(t, err)
	var rows []byte
	var predictions []string
	for i := range 200 {
		label, other := "a", "b"
		if i%4 == 0 {
			label, other = other, label
		}
		rows = fmt.Appendf(rows, `{"x": "row %d", "y": %q}`+"\n", i, label)
		if from <= i && i < to {
			label = other
		}
		predictions = append(predictions, label)
	}

	split, err := dataset.Load(fstest.MapFS{"val.jsonl": {Data: rows}}, task, "val", dataset.DPT)
	require.NoError(t, err)
	tally, err := split.Tally(predictions)
	require.NoError(t, err)
	return tally
}

// writeScored writes one run of a method for each tally. A nil tally gives a run without one.
func writeScored(t *testing.T, dir, method string, change func(*run.Run), tallies ...dataset.Tally) {
	for seed, tally := range tallies {
		own := t.TempDir()
		writeJobFile(t, own, uint64(seed), 60, func(f *run.Run) {
			f.Spec.Method = method
			f.Settings.Method = method
			f.Spec.Steps = 9
			f.Spec.EvalEvery = 9
			change(f)
		})
		changeRuns(t, own, func(f sweep.Found) {
			line := outputs.EvalLine{Step: 9, Metrics: []byte(`{"accuracy":60}`)}
			if tally != nil {
				line.Metrics, _ = json.Marshal(tally.Metrics())
				line.Report, _ = json.Marshal(job.Analysis{Tally: tally})
			}
			data, err := json.Marshal(line)
			require.NoError(t, err)
			testutil.WriteFile(t, filepath.Join(f.Dir, "eval.jsonl"), data)
			require.NoError(t, os.Rename(f.Dir, filepath.Join(dir, fmt.Sprint(method, seed))))
		})
	}
}

func TestOnlyAPairedComparisonMarksAWinner(t *testing.T) {
	type tallies = []dataset.Tally
	twice := func(from, to int) tallies { return tallies{tallyOf(t, from, to), tallyOf(t, from, to)} }
	for name, c := range map[string]struct {
		dpt, pt tallies
		want    string
	}{
		"the rows that differ all agree": {twice(0, 40), twice(0, 50), `], and wins.`},
		"the same lead on other rows":    {twice(0, 40), twice(100, 150), `cannot tell which is best. "DPT" leads`},
		"the seeds disagree": {
			tallies{tallyOf(t, 0, 20), tallyOf(t, 0, 60)}, twice(0, 50), `cannot tell which is best. "DPT" leads`,
		},
		"one seed":          {tallies{tallyOf(t, 0, 20)}, twice(0, 50), "but with one seed, the data cannot tell"},
		"below a baseline":  {twice(0, 92), twice(0, 150), `but does not beat "Untuned model"`},
		"a run of 0.12":     {twice(0, 20), tallies{nil, nil}, "To add their intervals, run dpt eval DIR on"},
		"equal predictions": {twice(0, 40), twice(0, 40), "cannot tell which is best"},
	} {
		dir := t.TempDir()
		writeScored(t, dir, "dpt", func(*run.Run) {}, c.dpt...)
		writeScored(t, dir, "pt", func(*run.Run) {}, c.pt...)

		text, _, _ := strings.Cut(strings.ReplaceAll(markdownOf(t, dir), `\`, ""), "## Other metrics")
		assert.Contains(t, text, c.want, name)
		assert.Equal(t, strings.HasSuffix(c.want, "wins."), strings.Contains(text, winnerMark+" |"), name)
	}
}

func TestTheChoosingMetricLeadsAndTheOthersFollow(t *testing.T) {
	dir := t.TempDir()
	byF1 := func(f *run.Run) {
		f.Spec.MetricForBest = "f1_macro"
		f.Spec.EvalEvery = 3
	}
	writeScored(t, dir, "dpt", byF1, tallyOf(t, 0, 40))

	text := strings.ReplaceAll(markdownOf(t, dir), `\`, "")
	assert.Contains(t, text, "| Seeds | rte f1_macro (200 rows) ‡ |")
	assert.Contains(t, text, "| DPT | 6K | 1 | 76.19 [")
	assert.Contains(t, text, "| Method | accuracy |")
	assert.Contains(t, text, "| Untuned model | 55.00 (sample of 100) |")
	assert.Contains(t, text, "| DPT | 80.00 [7")

	require.NoError(t, Write(io.Discard, dir, dir))
	assert.NotContains(t, string(testutil.ReadFile(t, dir, "results.jsonl")), "tally")

	// Runs that different metrics have chosen must stay comparable.
	writeScored(t, dir, "pt", func(*run.Run) {}, tallyOf(t, 0, 40))
	assert.Contains(t, markdownOf(t, dir), "| Seeds | RTE Acc. (200 rows) ‡ |\n")
}
