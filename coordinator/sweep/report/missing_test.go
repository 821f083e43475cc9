package report

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/internal/testutil"
)

// writeClearWin writes a sweep of two seeds in which DPT beats prompt tuning, and plans some further runs.
func writeClearWin(t *testing.T, dir string, change func(*run.Run), planned ...sweep.PlannedRun) (runs string) {
	runs = filepath.Join(dir, sweep.RunsDir)
	require.NoError(t, os.MkdirAll(runs, 0o700))
	for method, errors := range map[string]int{"dpt": 20, "pt": 60} {
		writeScored(t, runs, method, change, tallyOf(t, 0, errors), tallyOf(t, 0, errors))
		planned = append(planned, plannedRun(method, 0), plannedRun(method, 1))
	}
	require.NoError(t, sweep.Plan{Runs: planned}.Write(dir))
	return runs
}

func plannedRun(method string, seed int) sweep.PlannedRun {
	point := sweep.Point{"method": method, "seed": fmt.Sprint(seed), "task": "rte"}
	return sweep.PlannedRun{Name: fmt.Sprint(method, seed), Flags: point.String()}
}

func asPlanned(*run.Run) {}

// mainTableOf returns the first table of a report with its notes, and whether it has a star.
func mainTableOf(t *testing.T, dir string) (text string, hasStar bool) {
	text, _, _ = strings.Cut(strings.ReplaceAll(markdownOf(t, dir), `\`, ""), "## Other metrics")
	return text, strings.Contains(text, winnerMark+" |")
}

func TestAMissingRunLeavesNoWinner(t *testing.T) {
	failing := func(seed uint64, change func(*run.Run)) func(string) {
		return func(dir string) {
			writeJobFile(t, writeClearWin(t, dir, asPlanned), seed, 0, func(f *run.Run) {
				f.Finished = false
				f.Failure = "diverged"
				f.Settings.Method = "dpt"
				change(f)
			})
		}
	}
	for name, c := range map[string]struct {
		write func(dir string)
		want  string
		wins  bool
	}{
		"complete": {func(dir string) { writeClearWin(t, dir, asPlanned) }, `DPT \| 6K \| 2 \| 90.00`, true},
		"a planned seed": {
			func(dir string) { writeClearWin(t, dir, asPlanned, plannedRun("pt", 2)) },
			`Tuning \| 6K \| 2 of 3 \| 70.00 .* \(2 of 3 seeds\) (?s:.*)Not finished: pt2\.`, false,
		},
		"a planned method": {
			func(dir string) { writeClearWin(t, dir, asPlanned, plannedRun("lora", 0)) }, "Not finished: lora0", false,
		},
		"another shard": {
			func(dir string) { writeClearWin(t, filepath.Join(dir, "shard-0-of-2"), asPlanned) },
			"Not finished: shard-1-of-2", false,
		},
		"a failed seed":  {failing(2, asPlanned), `DPT \| 6K \| 2 of 3 \| 90.00 .* \(2 of 3 seeds\) `, false},
		"a failed copy":  {failing(1, asPlanned), "failed: diverged", true},
		"a failed rate":  {failing(0, func(f *run.Run) { f.Settings.LR = 9 }), "lacks its score", false},
		"another model":  {failing(2, func(f *run.Run) { f.Spec.ModelDigest = "large" }), "failed: diverged", true},
		"another task's": {failing(2, func(f *run.Run) { f.EvalRowsDigest = "cb" }), "failed: diverged", true},
	} {
		dir := t.TempDir()
		c.write(dir)
		text, hasStar := mainTableOf(t, dir)
		assert.Regexp(t, c.want, text, name)
		assert.Equal(t, c.wins, hasStar, name)
	}
}

func TestEveryOutputMarksAMeanThatLacksASeed(t *testing.T) {
	dir := t.TempDir()
	runs := writeClearWin(t, dir, asPlanned, plannedRun("pt", 2))
	other := t.TempDir()
	writeScored(t, other, "pt", func(f *run.Run) {
		f.EvalRowsDigest, f.Spec.Task, f.Settings.Task = "cb", "cb", "cb"
	}, tallyOf(t, 0, 9), tallyOf(t, 0, 9), tallyOf(t, 0, 9))
	require.NoError(t, os.Rename(other, filepath.Join(runs, "cb")))

	require.NoError(t, Write(io.Discard, dir, dir))
	read := func(name string) string { return string(testutil.ReadFile(t, dir, name)) }
	assert.Contains(t, read("table.tex"), "(5 of 6 runs)")
	assert.Regexp(t, `(?s)## Other metrics.*2 of 3 seeds`, read("report.md"))
	assert.Contains(t, read("report.html"), "<td>pt2</td><td>not started</td>")
	assert.Contains(t, read("report.html"), "scores mean nothing")
	assert.Contains(t, read("figure-scores.svg"), ">lacks a seed<")
	assert.Regexp(t, `Prompt Tuning,rte,accuracy,2,.*,false,,,,,3,`, read("tables.csv"))
}

// addTestScores gives the runs whose names match a pattern their validation scores as test scores.
func addTestScores(t *testing.T, dir, pattern string) {
	found, err := new(Reporter).collect(dir)
	require.NoError(t, err)
	for _, r := range found.runs {
		scores, err := sweep.RecordedScores(r.Run, r.Evaluations)
		require.NoError(t, err)
		scores.StateDigest, scores.AdapterStep, scores.RowsDigest = r.StateDigest, r.AdapterStep, "test"
		if matches, _ := filepath.Match(pattern, r.Key); matches {
			require.NoError(t, sweep.TestScores.Write(r.dir, &scores))
		}
	}
}

func TestOnlyTestRowsJudgeChosenStates(t *testing.T) {
	chooses := func(f *run.Run) { f.Spec.EvalEvery = 3 }
	dir := t.TempDir()
	runs := writeClearWin(t, dir, chooses)
	_, hasStar := mainTableOf(t, dir)
	assert.False(t, hasStar, "the rows that chose the states")

	addTestScores(t, dir, "*")
	text, _ := mainTableOf(t, dir)
	assert.Regexp(t, `\| DPT \| 6K \| 2 \| [^★|]+ \| [^|]+ ★ \|`, text)

	writeScored(t, runs, "lora", chooses, tallyOf(t, 0, 5), tallyOf(t, 0, 5))
	text, hasStar = mainTableOf(t, dir)
	assert.False(t, hasStar, "a method without test scores")
	assert.Contains(t, text, "Without test scores: lora0, lora1.")

	dir = t.TempDir()
	writeClearWin(t, dir, func(f *run.Run) {
		chooses(f)
		f.UntunedEvaluation.Metrics = []byte(`{"accuracy":95}`)
	})
	addTestScores(t, dir, "*")
	text, hasStar = mainTableOf(t, dir)
	assert.False(t, hasStar, "the untuned model has no test score")
	assert.Contains(t, text, `does not beat "Untuned model"`)
}

func TestAnUntrainedStateNeverWins(t *testing.T) {
	dir := t.TempDir()
	writeClearWin(t, dir, asPlanned)
	g := gridOf(t, dir)
	for _, c := range g.cells {
		c.runs[0].AdapterStep = 0
	}
	assert.Contains(t, g.judgeTable(g.mainColumns())[contest{g.models[0], 0}].text, "but with an untrained state")
	assert.Empty(t, g.mainWinners())
}

func TestAReporterResamplesARunOnlyIfItHasChanged(t *testing.T) {
	var reporter Reporter
	firstResample := func(errors int) *float64 {
		return &reporter.estimatesOf(scoresKey{dir: "run"}, tallyOf(t, 0, errors))()["accuracy"].Low[0]
	}
	first := firstResample(20)
	assert.Same(t, first, firstResample(20))
	assert.Greater(t, *first, *firstResample(60))
}
