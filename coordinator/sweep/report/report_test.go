package report

import (
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

// writeRun writes a finished run of DPT on RTE below dir, after change has modified its spec.
func writeRun(t *testing.T, dir string, seed uint64, accuracy float64, change func(*job.Spec)) {
	writeJobFile(t, dir, seed, accuracy, func(f *run.Run) { change(&f.Spec) })
}

// writeJobFile is like writeRun, but change can modify all of job.json.
func writeJobFile(t *testing.T, dir string, seed uint64, accuracy float64, change func(*run.Run)) {
	spec := job.Spec{
		Task: "rte", Model: "/models/t5-small", ModelDigest: "small", EvalSplit: "val", EvalDigest: "old",
		EvalExamples: 200, Seed: seed, InitDigest: fmt.Sprint(seed), Parameters: 6120,
		AdapterConfig: adapter.Config{Method: "dpt", PromptLength: 100, Bottleneck: 10},
	}
	f := run.Run{
		Spec: spec, Finished: true, AdapterStep: 9, StateDigest: fmt.Sprint(accuracy),
		EvalRowsDigest:    "old",
		Majority:          []byte(`{"accuracy":52}`),
		UntunedEvaluation: &outputs.EvalLine{Examples: 100, Metrics: []byte(`{"accuracy":55}`)},
	}
	f.Settings = &job.Settings{Task: "rte", Seed: seed, Options: adapter.Options{Method: "dpt", Bottleneck: 10}}
	change(&f)
	file, err := json.Marshal(&f)
	require.NoError(t, err)

	dir, err = os.MkdirTemp(dir, "run")
	require.NoError(t, err)
	testutil.WriteFile(t, filepath.Join(dir, "job.json"), file)
	var lines []byte
	for _, step := range []int{0, 9} {
		probe := ""
		if f.Spec.Method == "svd" {
			probe = fmt.Sprintf(`,"probe":{"positive":%d,"negative":%d,"rank":%[1]d}`, 100-step, step)
		}
		lines = fmt.Appendf(lines, `{"step":%d,"metrics":{"accuracy":%v}%s}`, step, accuracy, probe)
	}
	testutil.WriteFile(t, filepath.Join(dir, "eval.jsonl"), lines)
}

func unchanged(*job.Spec) {}

func markdownOf(t *testing.T, dir string) string {
	found, err := new(Reporter).collect(dir)
	require.NoError(t, err)
	return string(newDocument(found, newGrid(found)).markdown())
}

func TestOnlySeedsAreAveraged(t *testing.T) {
	type file = *run.Run
	for want, change := range map[string]func(file){
		"| DPT | 6K | 2 | 65.00 ± 7.07 |":             func(f file) { f.Settings.SkipUntuned = true },
		"| DPT, beta2 = 0.5 | 6K | 1 | 70.00 |":       func(f file) { f.Settings.Beta2 = 0.5 },
		"| DPT, data_digest = new | 6K | 1 | 70.00 |": func(f file) { f.Spec.TrainDigest = "new" },
		"| DPT | 6K | 2 | 65.00 ": func(f file) { // Another release has trained the same job.
			f.Settings.Format--
			f.Settings.Reading.WidensFloat32 = true
			f.Settings.FitsLongTargets = true
		},
		"| DPT, fit_target_length = true | true | false |": func(f file) {
			f.Settings.FitTargetLength = true
			f.Spec.MaxTargetLength = 512
		},
		"| Per-layer DPT | 6K | 1 | 70.00 |": func(f file) {
			f.Settings.PromptLayers = "all"
			f.Spec.PromptLayers = "all"
		},
		"| DPT, optimizer = muon | muon |": func(f file) { f.Settings.Optimizer = "muon" },
		", val new (200 rows) |":           func(f file) { f.EvalRowsDigest = "new" },
		", sample of 200 |":                func(f file) { f.Spec.MaxEvalSamples = 200 },
		"| **t5-small (":                   func(f file) { f.Spec.ModelDigest = "edited" },
		"| DPT, run = ":                    func(f file) { f.Spec.Seed = 1 },
	} {
		dir := t.TempDir()
		writeRun(t, dir, 1, 60, unchanged)
		writeRun(t, dir, 1, 60, unchanged) // A copy counts once.
		writeJobFile(t, dir, 2, 70, change)

		text := markdownOf(t, dir)
		assert.Contains(t, text, want)
		assert.NotContains(t, text, "Avg.", want)
	}
}

func TestWordingsOfATaskAreRowsOfOneColumn(t *testing.T) {
	for want, configs := range map[string][]dataset.TaskConfig{
		"| DPT, source = b: {q} | 6K | 1 | 61.00 |": {{Name: "x", Source: "a: {q}"}, {Name: "x", Source: "b: {q}"}},
		"| DPT, task = y | 6K | 1 | 61.00 |":        {{Name: "x", Source: "a: {q}"}, {Name: "y", Source: "b: {q}"}},
	} {
		dir := t.TempDir()
		for i, config := range configs {
			writeJobFile(t, dir, 1, 60+float64(i), func(f *run.Run) {
				f.EvalRowsDigest = "rows"
				f.Spec.Task = config.Name
				f.Spec.EvalDigest = config.Source
				f.Spec.TrainDigest = config.Source
				f.Settings.Task = config.Name
				f.Settings.TaskConfigs = []dataset.TaskConfig{config}
			})
		}
		assert.Contains(t, markdownOf(t, dir), want+"\n")
	}
}

func TestOnlyDistinctTasksHaveAnAverage(t *testing.T) {
	dir := t.TempDir()
	writeRun(t, dir, 1, 60, unchanged)
	writeJobFile(t, dir, 1, 70, func(f *run.Run) {
		f.EvalRowsDigest = "cb"
		f.Spec.Task = "cb"
		f.Settings.Task = "cb"
		f.Settings.BatchSize = 32 // A task may have other defaults.
	})
	assert.Contains(t, markdownOf(t, dir), "| DPT | 6K | 1 | 70.00 | 60.00 | 65.00 |")
	assert.Contains(t, markdownOf(t, dir), "The tasks of a row differ in batch_size;")

	writeJobFile(t, dir, 2, 80, func(f *run.Run) { f.EvalRowsDigest = "corrected" })
	assert.NotContains(t, markdownOf(t, dir), "Avg.")
	assert.Contains(t, markdownOf(t, dir), "were scored on different rows")
}

func TestInitialAdapterIsABaseline(t *testing.T) {
	dir := t.TempDir()
	writeJobFile(t, dir, 1, 60, func(f *run.Run) {
		f.Spec.InitFrom = "file"
		f.Settings.InitialAdapter = &job.SavedAdapter{Name: "runs/base", Digest: "digest"}
	})
	assert.Contains(t, markdownOf(t, dir), "| Initial adapter base |  |  | 60.00 |")
}

func TestSeedsWithOtherInputsAreNotAveraged(t *testing.T) {
	for name, set := range map[string]func(*run.Run, string){
		"numerics": func(f *run.Run, value string) { f.Numerics = value },
		"init_digest": func(f *run.Run, value string) {
			f.Settings = &job.Settings{InitialAdapter: &job.SavedAdapter{Digest: value}}
		},
		"data_digest": func(f *run.Run, value string) {
			f.Spec.Shots = 8
			f.Spec.PoolDigest = value
		},
	} {
		dir := t.TempDir()
		for seed, value := range []string{"old", "old", "new"} {
			writeJobFile(t, dir, uint64(seed), 60, func(f *run.Run) { set(f, value) })
		}
		assert.Contains(t, markdownOf(t, dir), "| DPT, "+name+" = old | 6K | 2 |")
	}
}

func TestSeedsFromOneAdapterAreAveragedWhateverItsPath(t *testing.T) {
	dir := t.TempDir()
	for seed, path := range []string{"base", "/project/base", "/moved/base"} {
		writeJobFile(t, dir, uint64(seed), 60, func(f *run.Run) {
			f.Settings = &job.Settings{InitialAdapter: &job.SavedAdapter{Name: path, Digest: "same"}}
			f.Settings.Init = path
		})
	}
	assert.Contains(t, markdownOf(t, dir), "| DPT | 6K | 3 |")
}

func TestFailedRunSuppliesTheUntunedBaseline(t *testing.T) {
	dir := t.TempDir()
	writeJobFile(t, dir, 1, 60, func(f *run.Run) { f.UntunedEvaluation = nil })
	writeJobFile(t, dir, 2, 0, func(f *run.Run) {
		f.Finished = false
		f.EvalRowsDigest = "new"
	})
	assert.NotContains(t, markdownOf(t, dir), "55.00", "the baseline of other data")

	writeJobFile(t, dir, 3, 0, func(f *run.Run) { f.Finished = false })
	assert.Contains(t, markdownOf(t, dir), "| Untuned model |  |  | 55.00")
}

func TestFewShotSeedsAreAveragedBesideTheBaselines(t *testing.T) {
	dir := t.TempDir()
	for seed := range uint64(3) {
		writeRun(t, dir, seed, 60+float64(seed), func(s *job.Spec) {
			s.Shots = 8
			s.PoolDigest = "pool"
			s.TrainDigest = fmt.Sprint(seed)
			s.Steps = 311 + int64(seed) // The default length follows the examples that the seed draws.
		})
	}

	text := markdownOf(t, dir)
	assert.Contains(t, text, "| DPT | 6K | 3 | 61.00 ± 1.00 |")
	assert.Contains(t, text, "| Trivial baseline, majority class |  |  | 52.00 |")
	assert.Contains(t, text, "| Untuned model |  |  | 55.00 (sample of 100) |")
}

func TestWriteDrawsWhatTheRunsVary(t *testing.T) {
	dir := t.TempDir()
	writeRun(t, dir, 1, 60, unchanged)
	writeJobFile(t, dir, 1, 61, func(f *run.Run) { f.Settings.Bottleneck = 4 })
	writeJobFile(t, dir, 1, 62, func(f *run.Run) {
		f.Settings.Method = "svd"
		f.Spec.Method = "svd"
	})

	var printed strings.Builder
	require.NoError(t, Write(&printed, dir, dir))
	assert.Regexp(t, `DPT, bottleneck = 4 +6K +1 +61.00\n +DPT, bottleneck = 10 `, printed.String())
	assert.Contains(t, string(testutil.ReadFile(t, dir, "figure-scores.svg")), ">Untuned model<")
	assert.FileExists(t, filepath.Join(dir, "figure-bottleneck-t5_small.png"))
	assert.FileExists(t, filepath.Join(dir, "figure-rank-t5_small.svg"))
	assert.Contains(t, string(testutil.ReadFile(t, dir, "tables.csv")), ",rte,accuracy,1,61,,61,61,52,55,100,")
	assert.Contains(t, string(testutil.ReadFile(t, dir, "report.html")), ` class="n"><span>62.00</span>`)
}

func TestWriteWithoutRuns(t *testing.T) {
	assert.ErrorContains(t, Write(io.Discard, t.TempDir(), t.TempDir()), "no finished run")
}

func TestCountText(t *testing.T) {
	for _, c := range []struct {
		n    int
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
