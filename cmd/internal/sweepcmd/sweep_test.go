package sweepcmd

import (
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/sweep"
)

// Without --models, presets are scaled down unless flags override them.
func TestSweepOfTheEmbeddedModel(t *testing.T) {
	paper := job.DefaultSettings()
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
		cmd, s := cli.NewCommand("dpt sweep", "", ""), job.DefaultSettings()
		shared := jobflags.BindShared(cmd, &s)
		if err := cmd.Parse(c.args); err != nil {
			t.Fatal(err)
		}
		c.flags.preset = "table1"
		if c.flags.models == nil {
			embeddedSettings(cmd, &s)
		}
		if err := shared.Check(t.Context(), nil, io.Discard); err != nil {
			t.Fatal(err)
		}
		g, err := c.flags.grid(cmd, s)
		if err != nil {
			t.Fatal(err)
		}
		if got := g.Settings; got.Steps != c.steps || got.EvalEvery != c.every || got.MaxTargetLength != c.target {
			t.Errorf("%s: %d steps, an evaluation every %d, targets of %d; want %d, %d, %d",
				c.name, got.Steps, got.EvalEvery, got.MaxTargetLength, c.steps, c.every, c.target)
		}
		has := func(want sweep.Variant) {
			for _, p := range g.Variants {
				if p.Method == want.Method && p.Length == want.Length && (want.Method != "ft" || p.LR == want.LR) {
					return
				}
			}
			t.Errorf("%s: prompts %+v, want %+v among them", c.name, g.Variants, want)
		}
		has(sweep.Variant{Method: "dpt", Length: c.length})
		has(sweep.Variant{Method: "respt", Length: c.short})
		has(sweep.Variant{Method: "ft", LR: c.tuning})
	}
}

func TestAmbiguousRatesAreRejected(t *testing.T) {
	for rates, want := range map[string]bool{"pt=1,3": true, "3,pt=1": false, "pt=1,pt=3": false} {
		f := sweepFlags{preset: "table1", lrs: strings.Split(rates, ",")}
		_, err := f.grid(cli.NewCommand("dpt sweep", "", ""), job.DefaultSettings())
		if (err != nil) != want || want && !strings.Contains(err.Error(), "write pt=3,") {
			t.Errorf("--lrs %s: got %v, want an error: %t", rates, err, want)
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
	if err := os.WriteFile(task, []byte("name = 'rewrite'\nsource = '{a}'\nanswer = 'b'\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	for _, c := range []struct {
		task, method, family, args string
		want                       resolved
	}{
		{task, "dpt", job.FamilyEncoderDecoder, "", resolved{"all", "muon", 10, 2, 0.3}},
		{task, "dpt", job.FamilyDecoder, "", resolved{"all", "muon", 10, 8, 0.1}},
		{task, "pt", job.FamilyEncoderDecoder, "--micro-batch 4", resolved{"", "", 10, 4, 0.3}},
		{"rte", "dpt", job.FamilyEncoderDecoder, "", resolved{"", "", 100, 2, 0.3}},
		{"rte", "ft", job.FamilyEncoderDecoder, "", resolved{"", "", 100, 8, 1e-4}},
		{"rte", "ft", job.FamilyEncoderDecoder, "--lr 0.3", resolved{"", "", 100, 8, 0.3}},
	} {
		cmd, s := cli.NewCommand("dpt sweep", "", ""), job.DefaultSettings()
		shared := jobflags.BindShared(cmd, &s)
		if err := cmd.Parse(append(strings.Fields(c.args), "--data", filepath.Dir(task))); err != nil {
			t.Fatal(err)
		}
		if err := shared.Check(t.Context(), nil, io.Discard); err != nil {
			t.Fatal(err)
		}
		f := sweepFlags{preset: "custom", models: []string{"m"}, tasks: []string{c.task}, methods: []string{c.method}}
		g, err := f.grid(cmd, s)
		if err != nil {
			t.Fatal(err)
		}
		g.Families = map[string]string{"m": c.family}
		r := g.RunSettings(g.Runs()[0])
		if got := (resolved{r.PromptLayers, r.Optimizer, r.PromptLength, r.MicroBatch, r.LR}); got != c.want {
			t.Errorf("%s on %s, %s %s: got %+v, want %+v", c.method, c.task, c.family, c.args, got, c.want)
		}
	}
}

// A missing split is rejected, and a custom task supplies its own data directory.
func TestSweepChecksSplits(t *testing.T) {
	dir := t.TempDir()
	description := cmdtest.WriteFile(t, dir, "own.toml", "name = \"own\"\nsource = \"{a}\"\nanswer = \"b\"\n")
	cmdtest.WriteFile(t, dir, "train.csv", "a,b\n1,2\n")
	f := sweepFlags{preset: "custom", tasks: []string{description}}
	g, err := f.grid(cli.NewCommand("dpt sweep", "", ""), job.DefaultSettings())
	if err != nil {
		t.Fatal(err)
	}
	if len(g.Tasks) != 1 || g.Tasks[0] != "own" || len(g.Settings.TaskConfigs) != 1 || g.Settings.Data != dir {
		t.Errorf("tasks %v, settings %+v", g.Tasks, g.Settings)
	}
	if err := checkSplits(g); err == nil || !strings.Contains(err.Error(), "task own has no val split in "+dir) {
		t.Errorf("error is %v, want one that names the val split", err)
	}
	cmdtest.WriteFile(t, dir, "validation.csv", "a,b\n1,2\n")
	if err := checkSplits(g); err != nil {
		t.Error(err)
	}
	g.Settings.Template = "t5"
	if err := checkSplits(g); err == nil || !strings.Contains(err.Error(), `no template "t5"`) {
		t.Errorf("error is %v, want one about the template", err)
	}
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
	if want := []string{"run=a step=0 of=9", "run=a step=2 of=9", "run=b step=3 of=9"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
