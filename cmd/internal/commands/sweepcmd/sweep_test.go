package sweepcmd

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/commands/cmdtest"
	"github.com/dptune/dpt/cmd/internal/flags/jobflags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/tiny"
)

// gridOf returns the grid for the sweep's own flags and the shared job flags in args.
func gridOf(t *testing.T, f sweepFlags, family job.Family, args ...string) (sweep.Grid, error) {
	t.Helper()
	cmd := cli.NewCommand("dpt sweep", "", "")
	shared := jobflags.BindShared(cmd)
	require.NoError(t, cmd.Parse(args))
	request, columnTask, err := shared.Shared(t.Context(), nil, io.Discard)
	require.NoError(t, err)

	return f.grid(cmd, request, columnTask, map[string]job.Family{f.backbones()[0]: family})
}

// Without --models, presets are scaled down unless flags override them.
func TestSweepOfTheEmbeddedModel(t *testing.T) {
	paper := job.PaperSettings()
	for _, c := range []struct {
		name          string
		flags         sweepFlags
		args          []string
		steps, every  int64
		target        int
		length, short int     // These are the prompt lengths of dpt and the short respt.
		tuning        float64 // tuning is the fine-tuning learning rate.
	}{
		{"embedded", sweepFlags{}, nil, embeddedSteps, embeddedEvalEvery, embeddedTarget, 20, 10, embeddedFineTuningLR},
		{"flags", sweepFlags{lengths: []string{"7"}, lrs: []string{"ft=0.5", "dpt=1"}},
			[]string{"--steps", "7", "--max-target-length", "3"}, 7, paper.EvalEvery, 3, 7, 10, 0.5},
		{"epochs", sweepFlags{},
			[]string{"--epochs", "2", "--lr", "0.1"}, 0, paper.EvalEvery, embeddedTarget, 20, 10, 0},
		{"own model", sweepFlags{models: []string{"m"}}, nil, 0, paper.EvalEvery, paper.MaxTargetLength, 100, 10, 0},
	} {
		c.flags.preset = "table1"
		g, err := gridOf(t, c.flags, job.EncoderDecoder, c.args...)
		require.NoError(t, err)
		got := g.Settings
		assert.Equal(t, c.steps, got.Steps, c.name)
		assert.Equal(t, c.every, got.EvalEvery, c.name)
		assert.Equal(t, c.target, got.MaxTargetLength, c.name)

		has := func(want sweep.Variant) {
			for _, p := range g.Variants {
				if p.Method == want.Method && p.Length == want.Length && (want.Method != "ft" || p.LR == want.LR) {
					return
				}
			}
			assert.Fail(t, fmt.Sprintf("%s: prompts %+v, want %+v among them", c.name, g.Variants, want))
		}
		has(sweep.Variant{Method: "dpt", Length: c.length})
		has(sweep.Variant{Method: "respt", Length: c.short})
		has(sweep.Variant{Method: "ft", LR: c.tuning})
	}
}

func TestAmbiguousRatesAreRejected(t *testing.T) {
	for rates, want := range map[string]bool{"pt=1,3": true, "3,pt=1": false, "pt=1,pt=3": false} {
		f := sweepFlags{preset: "table1", lrs: strings.Split(rates, ",")}
		_, err := gridOf(t, f, job.EncoderDecoder)
		require.Equalf(t, want, err != nil, "--lrs %s: got %v: %t", rates, err, want)
		if want {
			assert.ErrorContainsf(t, err, "write pt=3,", "--lrs %s", rates)
		}
	}
}

// A run has the settings that dpt train resolves for its model, task and method.
func TestSweepAppliesTheRecipeToEachRun(t *testing.T) {
	type resolved struct {
		layers, optimizer string
		length, micro     int
		lr                float64
	}

	task := filepath.Join(t.TempDir(), "rewrite.toml")
	require.NoError(t, os.WriteFile(task, []byte("name = 'rewrite'\nsource = '{a}'\nanswer = 'b'\n"), 0o644))
	for _, c := range []struct {
		task, method string
		family       job.Family
		args         string
		want         resolved
	}{
		{task, "dpt", job.EncoderDecoder, "", resolved{"all", "muon", 32, 0, 0.3}},
		{task, "dpt", job.Decoder, "", resolved{"all", "muon", 32, 0, 0.1}},
		{task, "pt", job.EncoderDecoder, "--micro-batch 4", resolved{"", "adamw", 32, 4, 0.3}},
		{"rte", "dpt", job.EncoderDecoder, "--recipe paper", resolved{"input", "adamw", 100, 0, 0.3}},
		{"rte", "dpt", job.EncoderDecoder, "", resolved{"input", "adamw", 20, 0, 0.3}},
		{"rte", "ft", job.EncoderDecoder, "", resolved{"", "adamw", 20, 8, 1e-4}},
		{"rte", "ft", job.EncoderDecoder, "--lr 0.3", resolved{"", "adamw", 20, 8, 0.3}},
	} {
		f := sweepFlags{preset: "custom", models: []string{"m"}, tasks: []string{c.task}, methods: []string{c.method}}
		g, err := gridOf(t, f, c.family, append(strings.Fields(c.args), "--data", filepath.Dir(task))...)
		require.NoError(t, err)
		r, err := g.RunSettings(g.Runs()[0])
		require.NoError(t, err)

		got := resolved{r.PromptLayers, r.Optimizer, r.PromptLength, r.MicroBatch, r.LR}
		assert.Equalf(t, c.want, got, "%s on %s, %s %s", c.method, c.task, c.family, c.args)
	}
}

// The template of a task that the columns define depends on the model, as in dpt train. Every
// method is scored on the same holdout.
func TestSweepResolvesColumnsForEachModel(t *testing.T) {
	rows := "text,label\n"
	for i := range 100 {
		rows += fmt.Sprintf("text %d,%s\n", i, []string{"no", "yes"}[i%2])
	}
	data := cmdtest.WriteFile(t, t.TempDir(), "train.csv", rows)

	for _, c := range []struct {
		models []string
		family job.Family
		want   string
	}{
		{[]string{"intfloat/e5-small-v2@" + strings.Repeat("a", 40)}, job.Encoder, "query: {text}"},
		{[]string{"sentence-transformers/all-MiniLM-L6-v2"}, job.Encoder, "{text}"},
		{nil, job.EncoderDecoder, "{text}"},
	} {
		f := sweepFlags{preset: "custom", models: c.models, methods: []string{"head", "lora"}}
		g, err := gridOf(t, f, c.family, "--data", data, "--text-column", "text", "--label-column", "label")
		require.NoError(t, err)
		require.NoError(t, checkSplits(g))
		require.NotEmpty(t, g.Runs())

		for _, run := range g.Runs() {
			s, err := g.RunSettings(run)
			require.NoError(t, err)
			assert.Equal(t, run.Model, s.Model, run.Key())
			assert.Equal(t, c.want, s.TaskConfigs[0].Source, run.Key())
			assert.True(t, s.TaskConfigs[0].Holdout, run.Key())
		}
	}
}

// A missing split is rejected, and a custom task supplies its own data directory.
func TestSweepChecksSplits(t *testing.T) {
	dir := t.TempDir()
	description := cmdtest.WriteFile(t, dir, "own.toml", "name = \"own\"\nsource = \"{a}\"\nanswer = \"b\"\n")
	cmdtest.WriteFile(t, dir, "train.csv", "a,b\n1,2\n")
	f := sweepFlags{preset: "custom", tasks: []string{description}}
	g, err := gridOf(t, f, job.EncoderDecoder)
	require.NoError(t, err)
	require.Len(t, g.Tasks, 1)
	assert.Equal(t, "own", g.Tasks[0])
	assert.Len(t, g.Settings.TaskConfigs, 1)
	assert.Equal(t, dir, g.Settings.Data)

	err = checkSplits(g)
	assert.ErrorContains(t, err, "task own has no val split in "+dir, "want one that names the val split")

	cmdtest.WriteFile(t, dir, "validation.csv", "a,b\n1,2\n")
	assert.NoError(t, checkSplits(g))

	g.Settings.Template = "t5"
	err = checkSplits(g)
	assert.ErrorContains(t, err, `no template "t5"`, "want one about the template")
}

func TestProgressLogReportsNewRunsAndLongOnes(t *testing.T) {
	var text strings.Builder
	log := progressLog{logger: slog.New(slog.NewTextHandler(&text, nil))}
	log.show(sweep.Progress{}, time.Unix(0, 0))
	for step, run := range []string{"a", "a", "a", "b", "b"} {
		j := &coordpb.Job{Step: int64(step), TotalSteps: 9}
		log.show(sweep.Progress{Run: run, Job: j}, time.Unix(20*int64(step), 0))
	}
	got := regexp.MustCompile(`run=.*`).FindAllString(text.String(), -1)
	assert.Equal(t, []string{"run=a step=0 of=9", "run=a step=2 of=9", "run=b step=3 of=9"}, got)
}

func TestOnlyThePapersPresetsTrainLargeTasksFor100Epochs(t *testing.T) {
	for preset, want := range map[string]string{"table1": "paper", "custom": "standard"} {
		f := sweepFlags{preset: preset, models: []string{"m"}, tasks: []string{"record"}, methods: []string{"dpt"}}
		g, err := gridOf(t, f, job.EncoderDecoder, "--data", t.TempDir())
		require.NoError(t, err)

		s, err := g.RunSettings(g.Runs()[0])
		require.NoError(t, err)
		assert.Equal(t, want, s.Recipe, preset)
	}
}

func TestLocalSweepRefusesCredentials(t *testing.T) {
	var stderr strings.Builder
	args := []string{"--out", t.TempDir(), "--token-file", "token"}
	assert.Equal(t, cli.ExitUsage, cli.Run(t.Context(), Sweep(), args, cli.IO{Out: &stderr, Err: &stderr}))
	assert.Contains(t, stderr.String(), "--token-file has no effect on a local sweep")
}

func TestSweepStatesTheRecipesStepLimitInsteadOfItsEpochs(t *testing.T) {
	var stdout, stderr strings.Builder
	model := filepath.Join(t.TempDir(), "model")
	require.NoError(t, checkpoint.CopyModel(model, tiny.FS(), nil))
	args := testutil.Fields("--preset custom --tasks cb --methods ft --dry-run --out unused --models " + model)
	require.Equal(t, cli.ExitDone, cli.Run(t.Context(), Sweep(), args, cli.IO{Out: &stdout, Err: &stderr}), &stderr)
	assert.Contains(t, stdout.String(), "of up to 192 steps")
}

func TestDryRunStatesTheCost(t *testing.T) {
	out := filepath.Join(t.TempDir(), "sweep")
	var stdout, stderr strings.Builder
	args := testutil.Fields("--preset custom --tasks cb --methods dpt,ft --lrs 0.1,0.3 --seeds 1,2,3 --steps 2 " +
		"--batch-size 2 --dry-run --out " + out)
	code := cli.Run(t.Context(), Sweep(), args, cli.IO{Out: &stdout, Err: &stderr})
	require.Equal(t, cli.ExitDone, code, stderr.String())

	assert.Regexp(t, `^Sweep: 12 runs of 2 steps each, with the recipe \w+\n`, stdout.String())
	assert.Regexp(t, `-cb-dpt\S*: 6 runs of 2 steps, \d`, stdout.String())
	assert.Regexp(t, `Total: 12 steps, \d.* on this machine, plus 6 runs of full fine-tuning`, stdout.String())
	assert.NoDirExists(t, out)
}

func TestDefaultWorkersHaveWorkInEveryRun(t *testing.T) {
	const gib = 1 << 30
	for _, c := range []struct {
		name    string
		machine localworkers.Machine
		methods []string
		args    string
		want    int
	}{
		{"one core", localworkers.Machine{Cores: 1, Memory: 64 * gib}, []string{"dpt"}, "", 1},
		{"a small batch", localworkers.Machine{Cores: 16, Memory: 64 * gib}, []string{"dpt"}, "--batch-size 1", 1},
		{"many cores", localworkers.Machine{Cores: 192, Memory: 64 * gib}, []string{"dpt"},
			"--batch-size 7 --micro-batch 2", 4},
		{"little memory", localworkers.Machine{Cores: 192, Memory: 3 * gib}, []string{"dpt"},
			"--batch-size 16 --micro-batch 1", 2},
		{"the run with the least work", localworkers.Machine{Cores: 192, Memory: 64 * gib}, []string{"dpt", "ft"},
			"--batch-size 4", 2},
	} {
		f := sweepFlags{preset: "table1", tasks: []string{"cb"}, methods: c.methods}
		grid, err := gridOf(t, f, job.EncoderDecoder, strings.Fields(c.args)...)
		require.NoError(t, err, c.name)

		var log strings.Builder
		logger := slog.New(slog.NewTextHandler(&log, nil))
		assert.Equal(t, c.want, defaultWorkers(t.Context(), c.machine, grid, logger, io.Discard), c.name)
		assert.Empty(t, log.String(), c.name)
	}
}
