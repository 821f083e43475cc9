package report

import (
	"encoding/xml"
	"errors"
	"fmt"
	"image/png"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
)

// writeResults writes a synthetic result for every run of a grid, except for the skipped ones. The
// scores follow a formula that tests can reproduce.
func writeResults(t *testing.T, dir string, g sweep.Grid, skip func(sweep.Run) bool) {
	t.Helper()
	require.NoError(t, sweep.WriteGrid(dir, g))
	out, err := sweep.Open(dir)
	require.NoError(t, err)
	for _, r := range g.Runs() {
		if skip != nil && skip(r) {
			continue
		}

		score := 50 + float64(r.PromptLength%7) + float64(r.Bottleneck%11) + float64(r.Shots)/4 +
			2*float64(r.Seed) + float64(len(r.Method))
		x := sweep.Result{
			Run:        r,
			Parameters: 11240,
			Metrics:    dataset.Metrics{{Name: "accuracy", Value: score}},
			Score:      score,
			Steps:      100,
		}

		if r.Method == "svd" {
			for step := int64(0); step <= 100; step += 10 {
				n := int(step) / 5
				probe := &sweep.Probe{Positive: 100 - n, Negative: n, Rank: 100 - n}
				x.Evaluations = append(x.Evaluations, sweep.Evaluation{Step: step, Probe: probe})
			}
		}

		require.NoError(t, out.Add(x))
	}

	require.NoError(t, out.Close())
}

func preset(t *testing.T, name string) sweep.Grid {
	t.Helper()
	g, err := sweep.Preset(name, []string{"models/t5-base"})
	require.NoError(t, err)
	return g
}

// render writes the report of dir and returns its text.
func render(t *testing.T, dir string) string {
	t.Helper()
	_, err := Write(dir)
	require.NoError(t, err)
	text, err := os.ReadFile(filepath.Join(dir, "report.md"))
	require.NoError(t, err)
	return string(text)
}

func open(t *testing.T, path string) *os.File {
	t.Helper()
	f, err := os.Open(path)
	require.NoError(t, err)
	t.Cleanup(func() { f.Close() })
	return f
}

func TestWriteEveryPreset(t *testing.T) {
	figures := map[string]string{
		"table1":     "figure1-average-t5_base",
		"fewshot":    "figure4-fewshot-t5_base",
		"bottleneck": "figure5-bottleneck-t5_base",
		"length":     "figure6-length-t5_base",
		"short":      "figure7-short-t5_base",
		"overparam":  "figure8-overparam-t5_base",
		"rank":       "figure9-rank-t5_base",
		"custom":     "figure-custom-t5_base",
	}
	for _, name := range sweep.Presets {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir := t.TempDir()
			if keep := os.Getenv("REPORT_DIR"); keep != "" {
				dir = filepath.Join(keep, name) // This keeps the figures for inspection.
			}
			writeResults(t, dir, preset(t, name), nil)
			text := render(t, dir)
			fig := figures[name]
			assert.Containsf(t, text, fig+".svg", "report without %s.svg", fig)

			_, err := png.Decode(open(t, filepath.Join(dir, fig+".png")))
			assert.NoErrorf(t, err, "%s.png", fig)

			for d := xml.NewDecoder(open(t, filepath.Join(dir, fig+".svg"))); ; {
				if _, err := d.Token(); errors.Is(err, io.EOF) {
					break
				} else if err != nil {
					require.FailNow(t, fmt.Sprintf("%s.svg: %v", fig, err))
				}
			}
		})
	}
}

// A custom grid is plotted as lines over one variable, or as parallel coordinates over several.
func TestCustomFigures(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name    string
		vary    func(*sweep.Grid)
		want    []string
		caption string
	}{
		{"shots", func(g *sweep.Grid) { g.Shots = []int{8, 32, 0} },
			[]string{"training examples", "8", "32", "all", "100%", "CB Acc."}, "Scores over the training examples"},
		{"rates", func(g *sweep.Grid) { g.VaryLearningRates([]sweep.Rate{{LR: 0.1}, {LR: 1}}) },
			[]string{"learning rate", "0.1", "1", "100%"}, "Scores over the learning rate"},
		{"several", func(g *sweep.Grid) {
			g.VaryLengths([]int{20, 100})
			g.VaryBottlenecks([]int{4, 10, 14})
			g.VaryLearningRates([]sweep.Rate{{LR: 0.1}, {LR: 0.3}})
		}, []string{"prompt length c", "bottleneck b", "learning rate", "score", "20", "14", "0.3", "100%"},
			"Each line is a setting"},
	} {
		g := preset(t, "custom")
		g.Tasks = []string{"cb", "rte"}
		require.NoError(t, g.RestrictMethods([]string{"dpt", "pt"}))
		c.vary(&g)

		dir := t.TempDir()
		if keep := os.Getenv("REPORT_DIR"); keep != "" {
			dir = filepath.Join(keep, "custom-"+c.name)
		}
		writeResults(t, dir, g, nil)
		text := render(t, dir)
		ranges := strings.Contains(text, "bars show the minimum")
		assert.Contains(t, text, c.caption, c.name)
		assert.Equal(t, c.name != "several", ranges, c.name)

		page, err := os.ReadFile(filepath.Join(dir, "report.html"))
		require.NoError(t, err)
		for _, text := range append(c.want, "Prompt Tuning", "DPT") {
			if n := strings.Count(string(page), ">"+text+"</text>"); n == 0 {
				assert.Fail(t, fmt.Sprintf("%s: the plot lacks %q", c.name, text))
			} else if n > 1 && (strings.HasSuffix(text, "T") || text == "Prompt Tuning") {
				assert.Fail(t, fmt.Sprintf("%s: found %d legends with %q, want one", c.name, n, text))
			}
		}
	}
}

func TestTables(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	g := preset(t, "table1")
	writeResults(t, dir, g, func(r sweep.Run) bool {
		return r.Method == "pt" && (r.Task == "rte" || r.Task == "cb" && r.Seed == 3)
	})

	text := render(t, dir)
	for _, want := range []string{
		fmt.Sprintf("%d of %d runs are finished", len(g.Runs())-4, len(g.Runs())),
		"| Model | # Trainable | WSC Acc. | WiC Acc. | BoolQ Acc. | CB Acc. | COPA Acc. | MultiRC F1 |" +
			" ReCoRD F1 | RTE Acc. | Avg. |",
		"| **models/t5-base** |",
		// 50 + 100%7 + 10 + 4 (the mean of 2·seed) + 3
		"| DPT | 11K | 69.00 | 69.00 | 69.00 | 69.00 | 69.00 | 69.00 | 69.00 | 69.00 | 69.00 |",
		// without RTE no average; CB has the mean of seeds 1 and 2
		"| Prompt Tuning | 11K | 58.00 | 58.00 | 58.00 | 57.00 (2 of 3 seeds) | 58.00 | 58.00 | 58.00 | – | – |",
		"| Residual PT, c = 10 |", "| Residual PT, c = 100 |",
		"## Standard deviation", "| DPT | 2.00 | 2.00 |",
	} {
		assert.Contains(t, text, want, "report lacks")
	}

	table, err := os.ReadFile(filepath.Join(dir, "tables.csv"))
	require.NoError(t, err)
	want := "models/t5-base,pt,100,,0,,11240,cb,accuracy,2,57,1.4142135623730951,56,58\n"
	assert.Contains(t, string(table), want, "tables.csv lacks")
}

// The report lists the training settings.
func TestSettings(t *testing.T) {
	t.Parallel()
	g := preset(t, "custom")
	g.Tasks = []string{"cb"}
	g.VaryLearningRates([]sweep.Rate{{LR: 0.1}, {LR: 0.5}})
	dir := t.TempDir()
	require.NoError(t, sweep.WriteGrid(dir, g))

	out, err := sweep.Open(dir)
	require.NoError(t, err)
	for _, r := range g.Runs() {
		score := 100*r.LR + float64(r.Seed)
		x := sweep.Result{
			Run:        r,
			Key:        r.Key(),
			Parameters: 640,
			Metrics:    dataset.Metrics{{Name: "accuracy", Value: score}},
			Score:      score,
			BestStep:   int64(10*r.LR) - 1, // The lower rate does not improve on step 0.
			Settings: &job.Spec{
				Epochs:          5,
				Steps:           int64(10*r.LR) - 1,
				OptimizerConfig: job.OptimizerConfig{LR: r.LR},
				TrainExamples:   250,
				TrainDigest:     "0123456789abcdef",
				ModelDigest:     "fedcba",
				BatchSize:       16,
			},
		}
		require.NoError(t, out.Add(x))
	}

	require.NoError(t, out.Close())
	text := render(t, dir)
	for _, want := range []string{
		"6 of 6 runs are finished. In 3 runs, training did not improve",
		"| model | models/t5-base, SHA-256 fedcba |",
		"| training data | cb: 250 examples, SHA-256 0123456789ab |",
		"| epochs | 5; by steps |",
		"| learning rate | DPT 0.1; DPT 0.5 |",
		"| batch size | 16 |",
	} {
		assert.Contains(t, text, want, "report lacks")
	}

}

func TestWriteWithoutResults(t *testing.T) {
	dir := t.TempDir()
	_, err := Write(dir)
	assert.ErrorContains(t, err, "found no sweep.json", "empty directory, want one that names sweep.json")

	writeResults(t, dir, preset(t, "custom"), func(sweep.Run) bool { return true })
	_, err = Write(dir)
	assert.ErrorContains(t, err, "no finished run", "no results")
}

func TestCountText(t *testing.T) {
	for _, c := range []struct {
		n    int64
		want string
	}{
		{640, "640"},
		{11240, "11K"},
		{102400, "102K"},
		{924900, "925K"},
		{60506624, "60.5M"},
		{222903552, "222.9M"},
		{737668096, "737.7M"},
	} {
		assert.Equalf(t, c.want, countText(c.n), "countText(%d)", c.n)
	}
}
