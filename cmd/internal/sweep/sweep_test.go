package sweep

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"

	"github.com/dptune/dpt/dataset"
)

func TestPresets(t *testing.T) {
	runs := map[string]int{ // tasks × methods × sizes × seeds, from the paper's sections
		"table1":     8 * 5 * 3,
		"fewshot":    8 * 3 * 3 * 3,
		"bottleneck": 4 * (6 + 2) * 3,
		"length":     4 * 3 * 3 * 3,
		"short":      2 * 2 * 3 * 3,
		"overparam":  3 * 3,
		"rank":       3,
		"custom":     8 * 3,
	}

	for _, name := range Presets {
		g, err := Preset(name, []string{""})
		require.NoError(t, err)
		assert.NoError(t, g.Validate())
		assert.Equalf(t, runs[name], len(g.Runs()), "preset %s", name)

		for _, task := range g.Tasks {
			_, err := dataset.Lookup(task)
			assert.NoErrorf(t, err, "preset %s", name)
		}
	}

	_, err := Preset("table2", nil)
	assert.ErrorContains(t, err, "want one of table1", "unknown preset")
}

func TestRestrictMethods(t *testing.T) {
	g, err := Preset("table1", []string{""})
	require.NoError(t, err)
	require.NoError(t, g.RestrictMethods([]string{"dpt", "respt-10", "svd"}))
	assert.Equal(t, []Variant{dpt, shortRespt, probe}, g.Variants)

	g, _ = Preset("length", []string{""})
	require.NoError(t, g.RestrictMethods([]string{"respt"}))
	assert.Lenf(t, g.Variants, 3, "preset length restricted to respt has %v, want its three lengths", g.Variants)

	err = g.RestrictMethods([]string{"prefix"})
	assert.ErrorContains(t, err, "respt-10", "unknown method")
}

func TestKeys(t *testing.T) {
	for _, c := range []struct {
		run  Run
		want string
	}{
		{Run{Task: "rte", Method: "dpt", PromptLength: 100, Bottleneck: 10, Seed: 42},
			"embedded-rte-dpt-c100-b10-seed42"},
		{Run{Model: "google-t5/t5-large/", Task: "cb", Method: "pt", PromptLength: 20, Shots: 16, Seed: 1},
			"t5_large-cb-pt-c20-k16-seed1"},
		{Run{Model: "../..", Task: "wic", Method: "ft", Seed: 1}, "..-wic-ft-seed1"},
		{Run{Model: "a/../etc passwd\\", Task: "wic", Method: "ft", Seed: 1}, "etc_passwd_-wic-ft-seed1"},
	} {
		assert.Equal(t, c.want, c.run.Key())

		n, is := ParseJobName("a-sweep." + c.want + ".2")
		require.Truef(t, is, "%v", is)
		assert.Equal(t, "a-sweep."+c.want, n.Key)
		assert.Equal(t, "a-sweep."+ModelKey(c.run.Model), n.Table)
		assert.Equal(t, c.run.Task, n.Task)
		assert.Truef(t, strings.HasPrefix(n.Method, c.run.Method), "%+v", n)
		assert.Equal(t, fmt.Sprint(c.run.Seed), n.Seed)
	}

	for name, want := range map[string]string{
		"t5-cb-dpt-c100-b10-k16-lr0.3-seed1": "dpt c100 b10 k16 lr0.3", "lr-0.3": "", "my-dpt-run": "",
	} {
		n, is := ParseJobName(name)
		assert.Equalf(t, want, n.Method, "the job %s", name)
		assert.Equalf(t, want != "", is, "the job %s", name)
	}

	g := Grid{
		Preset:   "custom",
		Models:   []string{"a/t5", "b/t5"},
		Tasks:    []string{"rte"},
		Variants: []Variant{dpt},
		Shots:    []int{0},
		Seeds:    []uint64{1},
	}

	err := g.Validate()
	assert.ErrorContains(t, err, "both called t5-rte", "two models of one name")
}

// share sets the shared choices of a grid whose models are all T5s.
func share(t *testing.T, g *Grid, request resolver.Request) {
	t.Helper()
	families := map[string]job.Family{}
	for _, model := range g.Models {
		families[model] = job.EncoderDecoder
	}
	require.NoError(t, g.Share(request, nil, families))
}

func TestVaryLearningRates(t *testing.T) {
	g := Grid{
		Preset:   "custom",
		Models:   []string{""},
		Tasks:    []string{"rte"},
		Variants: []Variant{ft, pt, dpt},
		Shots:    []int{0},
		Seeds:    []uint64{1},
	}

	share(t, &g, resolver.Request{LR: new(0.3)})
	learningRate := func(run Run) float64 {
		s, err := g.RunSettings(run)
		require.NoError(t, err)
		return s.LR
	}

	g.VaryLearningRates([]Rate{{"", 0.1}, {"pt", 0.5}, {"", 0.03}, {"ft", 1e-5}})
	var got []string
	for _, r := range g.Runs() {
		got = append(got, fmt.Sprint(r.Key(), " ", learningRate(r)))
	}

	want := []string{
		"embedded-rte-ft-lr0.00001-seed1 1e-05",
		"embedded-rte-pt-c100-lr0.5-seed1 0.5",
		"embedded-rte-dpt-c100-b10-lr0.1-seed1 0.1",
		"embedded-rte-dpt-c100-b10-lr0.03-seed1 0.03",
	}
	assert.Equal(t, want, got)
	assert.NoError(t, g.Validate())

	g.Variants = []Variant{pt, dpt}
	g.VaryLearningRates([]Rate{{"pt", 0.5}})
	assert.Equal(t, 0.3, learningRate(g.Runs()[1]), "dpt has the shared learning rate")
}

// resultWith is a result of a run with the seed.
func resultWith(seed uint64) Result {
	return Result{
		Run:        Run{Task: "rte", Method: "dpt", PromptLength: 100, Bottleneck: 10, Seed: seed},
		Parameters: 11240,
		Metrics:    dataset.Metrics{{Name: "accuracy", Value: 61.5}},
		Score:      61.5,
		BestStep:   40,
		Steps:      100,
		Evaluations: []Evaluation{
			{Step: 40, Score: 61.5, Loss: 0.7, Probe: &Probe{Positive: 3, Negative: 97, Rank: 3}},
		},
	}
}

// TestResultsAfterAKill truncates a results file at every seventh byte. Complete lines must
// survive.
func TestResultsAfterAKill(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	out, err := Open(dir)
	require.NoError(t, err)
	for seed := range uint64(3) {
		require.NoError(t, out.Add(resultWith(seed)))
	}

	err = out.Add(resultWith(2))
	assert.ErrorContains(t, err, "has a result already", "the same run twice")
	require.NoError(t, out.Close())
	whole, err := os.ReadFile(filepath.Join(dir, File))
	require.NoError(t, err)
	for cut := 0; cut <= len(whole); cut += 7 {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, File), whole[:cut], 0o644))
		out, err := Open(dir)
		require.NoErrorf(t, err, "truncated at %d", cut)

		kept := strings.Count(string(whole[:cut]), "\n")
		for seed := range uint64(3) {
			got := out.Has(resultWith(seed).Run)
			assert.Equalf(t, int(seed) < kept, got, "truncated at %d: run %d has a result", cut, seed)

			if int(seed) >= kept {
				require.NoError(t, out.Add(resultWith(seed)))
			}
		}

		out.Close()
		again, err := os.ReadFile(filepath.Join(dir, File))
		require.NoErrorf(t, err, "truncated at %d and appended", cut)
		assert.Equalf(t, string(whole), string(again), "truncated at %d and appended", cut)
	}
}

// Two writers would overwrite each other's lines.
func TestResultsHaveOneWriter(t *testing.T) {
	dir := t.TempDir()
	for range 2 {
		results, err := Open(dir)
		require.NoError(t, err)
		_, err = Open(dir)
		assert.ErrorContains(t, err, "in use by another sweep", "second writer")
		require.NoError(t, results.Close())
	}
}

func TestReadRefuses(t *testing.T) {
	const line = `{"task":"rte","method":"dpt","seed":1,"key":"embedded-rte-dpt-seed1"}` + "\n"
	for _, c := range []struct{ name, data, want string }{
		{"no JSON", "{\n", "results.jsonl:1:"},
		{"foreign key", strings.Replace(line, "embedded-rte-dpt-seed1", "x", 1),
			`found key "x", want "embedded-rte-dpt-seed1"`},
		{"twice", line + line, "results.jsonl:2: run embedded-rte-dpt-seed1 is on line 1 already"},
	} {
		dir := t.TempDir()
		require.NoError(t, os.WriteFile(filepath.Join(dir, File), []byte(c.data), 0o644))
		_, err := Read(dir)
		assert.ErrorContains(t, err, c.want, c.name)

		_, err = Open(dir)
		assert.Errorf(t, err, "%s: opened for more results", c.name)
	}

	_, err := Read(t.TempDir())
	assert.ErrorContains(t, err, "found no results.jsonl", "no file")
}

func TestGridFile(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	g, err := Preset("length", []string{"", "t5-base"})
	require.NoError(t, err)
	for range 2 { // The second write resumes the sweep.
		require.NoError(t, WriteGrid(dir, g))
	}
	back, err := ReadGrid(dir)
	require.NoError(t, err)
	assert.Equal(t, g, back)

	g.Seeds = g.Seeds[:1]
	err = WriteGrid(dir, g)
	assert.ErrorContains(t, err, "holds a different sweep", "another grid in the same directory")
}

func TestLinkInPlaceOfTheGridIsRefused(t *testing.T) {
	dir := t.TempDir()
	target := filepath.Join(t.TempDir(), "missing")
	require.NoError(t, os.Symlink(target, filepath.Join(dir, GridFile)))

	assert.ErrorContains(t, WriteGrid(dir, contestGrid(t)), "is a symbolic link")
	assert.NoFileExists(t, target)
}

func TestVaryPrompts(t *testing.T) {
	g, err := Preset("table1", []string{""})
	require.NoError(t, err)
	g.VaryLengths([]int{5, 7})
	g.VaryBottlenecks([]int{2, 3})

	want := []Variant{
		ft,
		{Method: "pt", Length: 5}, {Method: "pt", Length: 7},
		shortRespt,
		{Method: "respt", Length: 5}, {Method: "respt", Length: 7},
		{Method: "dpt", Length: 5, Bottleneck: 2}, {Method: "dpt", Length: 5, Bottleneck: 3},
		{Method: "dpt", Length: 7, Bottleneck: 2}, {Method: "dpt", Length: 7, Bottleneck: 3},
	}
	assert.Equal(t, want, g.Variants)
	assert.NoError(t, g.Validate())
}
