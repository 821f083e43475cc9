package report

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"gonum.org/v1/plot"

	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/coordinator/sweep"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

// changeRuns calls change for each run below dir.
func changeRuns(t *testing.T, dir string, change func(sweep.Found)) {
	found, err := sweep.Search(dir)
	require.NoError(t, err)
	for _, f := range found {
		change(f)
	}
}

func gridOf(t *testing.T, dir string) *grid {
	found, err := new(Reporter).collect(dir)
	require.NoError(t, err)
	return newGrid(found)
}

func figureOf(t *testing.T, g *grid, name string) figure {
	figures := g.figures()
	i := slices.IndexFunc(figures, func(f figure) bool { return f.name == name })
	require.GreaterOrEqual(t, i, 0, name)
	return figures[i]
}

func seriesOf(t *testing.T, p panel, name string) series {
	i := slices.IndexFunc(p.series, func(s series) bool { return s.name == name })
	require.GreaterOrEqual(t, i, 0, "%s in %v", name, p.series)
	return p.series[i]
}

func TestTestScoresStandBesideTheValidationScores(t *testing.T) {
	dir := t.TempDir()
	for seed := range uint64(3) {
		writeRun(t, dir, seed, 60, unchanged)
	}
	changeRuns(t, dir, func(f sweep.Found) {
		scores := sweep.Scores{
			StateDigest: f.Run.StateDigest, AdapterStep: f.Run.AdapterStep, RowsDigest: "test", Examples: 500,
			Metrics: dataset.Metrics{{Name: "accuracy", Value: 70 + 10*float64(f.Run.Spec.Seed)}},
			Trivial: dataset.Baseline{
				Name: dataset.MajorityClass, Metrics: dataset.Metrics{{Name: "accuracy", Value: 40}},
			},
		}
		if f.Run.Spec.Seed == 2 {
			scores.StateDigest = "before the run was extended"
		}
		require.NoError(t, sweep.TestScores.Write(f.Dir, &scores))
	})

	text := markdownOf(t, dir)
	assert.Regexp(t, `\| validation RTE.* \| test RTE`, text)
	assert.Contains(t, text, "| DPT | 6K | 3 | 60.00 ± 0.00 | 75.00 ± 7.07 (2 of 3 seeds) |")
	assert.Contains(t, text, "majority class |  |  | 52.00 | 40.00 |")

	p := figureOf(t, gridOf(t, dir), "figure-test-scores").panels[0][0]
	assert.Equal(t, "test accuracy (%)", p.y)
	assert.Equal(t, []point{{y: 75, low: 70, high: 80, lacksSeed: true}}, seriesOf(t, p, "DPT").points)
}

func TestFittedHeadIsNamedAndIsABaseline(t *testing.T) {
	dir := t.TempDir()
	for seed, best := range []int64{1, 9} {
		writeJobFile(t, dir, uint64(seed), 0, func(f *run.Run) {
			require.NoError(t, json.Unmarshal([]byte(`{"head":{"fit":{"examples":8}}}`), &f.Spec.AdapterConfig))
			f.AdapterStep = best
		})
	}
	var untrained string
	changeRuns(t, dir, func(f sweep.Found) {
		testutil.WriteFile(t, filepath.Join(f.Dir, "eval.jsonl"),
			[]byte(`{"step":1,"metrics":{"accuracy":80}}{"step":9,"metrics":{"accuracy":82}}`))
		if f.Run.AdapterStep == 1 {
			untrained = filepath.Base(f.Dir)
		}
	})

	text := markdownOf(t, dir)
	assert.Contains(t, text, "| Fitted head alone, DPT untrained |  | 2 | 80.00 ± 0.00 |")
	assert.Contains(t, text, "| DPT + fitted head | 6K | 2 | 81.00 ± 1.41 † |")
	assert.Contains(t, text, "untrained prompt or adapter: "+untrained+".")

	p := figureOf(t, gridOf(t, dir), "figure-scores").panels[0][0]
	assert.True(t, seriesOf(t, p, "DPT + fitted head").points[0].untrained)
}

func TestRunsWithoutAResultAreNamed(t *testing.T) {
	dir := t.TempDir()
	writeRun(t, dir, 1, 60, unchanged)
	writeJobFile(t, dir, 2, 0, func(f *run.Run) {
		f.Finished = false
		f.Failure = "training has diverged"
	})
	require.NoError(t, os.Mkdir(filepath.Join(dir, "corrupt"), 0o700))
	testutil.WriteFile(t, filepath.Join(dir, "corrupt", "job.json"), []byte("{"))

	require.NoError(t, Write(io.Discard, dir, dir))
	page := string(testutil.ReadFile(t, dir, "report.html"))
	assert.Regexp(t, `run\d+ failed: training has diverged`, page)
	assert.Contains(t, page, "corrupt is left out")
	assert.Contains(t, page, "1 of 3 runs")
}

func TestFigureClaimsNoLengthThatWasNotTrained(t *testing.T) {
	dir := t.TempDir()
	for method, lengths := range map[string][]int{"respt": {10, 20}, "pt": {20}, "dpt": {30}, "ft": {0}} {
		for _, length := range lengths {
			writeJobFile(t, dir, 1, 60, func(f *run.Run) {
				f.Spec.Method = method
				f.Settings.Options = adapter.Options{Method: method, PromptLength: length}
			})
		}
	}

	p := figureOf(t, gridOf(t, dir), "figure-prompt_length-t5_small").panels[0][0]
	require.Equal(t, []string{"10", "20"}, p.categories)
	tuning := seriesOf(t, p, "Prompt Tuning")
	require.Len(t, tuning.points, 1)
	assert.InDelta(t, 1, tuning.points[0].x, 0.2)
	assert.Equal(t, level, seriesOf(t, p, "DPT, prompt length 30").style)
}

func TestCurveEndsWithTheFirstSeedThatStops(t *testing.T) {
	dir := t.TempDir()
	writeRun(t, dir, 1, 60, unchanged)
	writeRun(t, dir, 2, 70, unchanged)
	g := gridOf(t, dir)
	longer := g.cells[0].runs[0]
	longer.Evaluations = append(longer.Evaluations, outputs.EvalLine{Step: 20, Metrics: []byte(`{"accuracy":1}`)})

	p := figureOf(t, g, "figure-curves-t5_small").panels[0][0]
	want := []point{{x: 0, y: 65, low: 60, high: 70}, {x: 9, y: 65, low: 60, high: 70}}
	assert.Equal(t, want, seriesOf(t, p, "DPT").points)
}

func TestTiedLinesDifferInGray(t *testing.T) {
	var p panel
	for color, name := range []string{"a", "b", "c"} {
		for _, x := range []float64{0, 1} {
			p.add(series{name: name, color: color, style: level}, single(x, []float64{50, 50, 90}[color]))
		}
	}
	assert.Equal(t, []int{0, 1}, p.levelsNear(single(0, 50)))

	var key legend
	for i := range p.series {
		p.addLevel(plot.New(), i, &key)
	}
	assert.NotEqual(t, dashes[key[0].look.index], dashes[key[1].look.index])
}

func TestReportKeepsUsersTextAsTextAndQuotesNoRow(t *testing.T) {
	dir := t.TempDir()
	const rows = `{"samples":[{"source":"measles"}]}`
	for i, source := range []string{"=1+1", "<s> 5% *b* & x_{1}"} {
		writeJobFile(t, dir, 1, 60+float64(i), func(f *run.Run) {
			f.Settings.TaskConfigs = []dataset.TaskConfig{{Source: source}}
			f.UntunedEvaluation.Report = []byte(rows)
		})
	}
	changeRuns(t, dir, func(f sweep.Found) {
		testutil.WriteFile(t, filepath.Join(f.Dir, "eval.jsonl"),
			[]byte(`{"step":9,"metrics":{"accuracy":60},"report":`+rows+`}`))
	})

	var printed strings.Builder
	require.NoError(t, Write(&printed, dir, dir))
	read := func(name string) string { return string(testutil.ReadFile(t, dir, name)) }
	assert.NotContains(t, read("results.jsonl"), "measles")
	assert.Contains(t, read("report.md"), `\<s\> 5% \*b\*`)
	assert.Contains(t, read("table.tex"), `\textless{}s\textgreater{} 5\% {*}b{*} \& x\_\{1\} & 6K`)
	assert.Contains(t, read("tables.csv"), ",'=1+1,")
	assert.Contains(t, printed.String(), "keeps 1 cell from running")

	first := read("figure-scores.pdf")
	require.NoError(t, Write(io.Discard, dir, dir))
	assert.True(t, bytes.HasPrefix([]byte(first), []byte("%PDF")) && first == read("figure-scores.pdf"))
}
