package sweepcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"runtime"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/flags/jobflags"
	"github.com/dptune/dpt/cmd/internal/flags/models"
	"github.com/dptune/dpt/cmd/internal/flags/security"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/status/jobview"
	"github.com/dptune/dpt/cmd/internal/status/progress"
	"github.com/dptune/dpt/cmd/internal/sweep"
	"github.com/dptune/dpt/cmd/internal/sweep/report"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model/hub"
)

const pollInterval = 500 * time.Millisecond

type sweepFlags struct {
	flags.Coordinator
	preset, out, shard                 string
	models, tasks, methods             []string
	seeds, shots, lengths, bottlenecks []string
	lrs                                []string
	nodes                              int
	dryRun                             bool
	devices                            localworkers.Devices
	log                                cli.Log
}

// Sweep returns the "dpt sweep" command.
func Sweep() *cli.Command {
	f := sweepFlags{preset: "table1", log: cli.DefaultLog()}
	cmd := cli.NewCommand("dpt sweep", "--preset NAME --out DIR [flags]",
		"Run one of the paper's experiments or a custom grid. Jobs run sequentially on the same workers, which load "+
			"the backbone once. Each completed run is appended to DIR/results.jsonl and updates the report. Rerun "+
			"the command to resume an interrupted sweep.")
	cmd.Short = "Run a hyperparameter sweep or one of the paper's experiments"
	cmd.Common = []string{
		"preset", "out", "models", "data", "tasks", "text-column", "label-column", "target-column", "methods",
		"lrs", "seeds", "recipe", "steps", "nodes", "coord", "dry-run",
	}
	cmd.Notes = "The presets use the paper's tasks and sizes with three seeds: table1 (Tables 1, 3 and 4), fewshot " +
		"(Figure 4), bottleneck (Figures 5 and 10), length (Figures 6 and 11), short (Figure 7), overparam (Figure " +
		"8) and rank (Figures 3 and 9, one seed). The custom preset runs dpt on all tasks unless flags " +
		"override it. " + embeddedNote

	cmd.Examples = []cli.Example{
		{Text: "Run Table 1 locally on the embedded model and data:",
			Command: "dpt sweep --preset table1 --out runs/table1"},
		{Text: "Vary the prompt length on a cluster:",
			Command: "dpt sweep --preset length --models /models/t5-large --data /data/superglue " +
				"--coord trainer:7070 --token TOKEN --out runs/length"},
	}

	g := cmd.Group("Experiment")
	g.Choice(&f.preset, "preset", "select the experiment", sweep.Presets...)
	g.Strings(&f.models, "models", "use the backbones `MODEL,...`, given as directories or Hugging Face Hub names",
		cli.NotEmpty).DefaultText("the embedded toy T5")
	g.Strings(&f.tasks, "tasks", "train on `TASK,...`, given as names or task config files", jobflags.CheckTasks).
		DefaultText("the preset's")
	g.Strings(&f.methods, "methods", "compare `METHOD,...` from "+strings.Join(sweep.Methods(), ", "),
		cli.OneOf(sweep.Methods()...)).DefaultText("the preset's")
	g.Strings(&f.seeds, "seeds", "use the seeds `N,...`", number(0)).DefaultText("the preset's")
	g.Strings(&f.shots, "shots", "train on `K,...` examples; 0 uses all", number(0)).DefaultText("the preset's")
	g.Strings(&f.lengths, "prompt-lengths", "use `C,...` virtual tokens for all prompt methods except respt-10",
		number(1)).DefaultText("the preset's")
	g.Strings(&f.bottlenecks, "bottlenecks", "use the bottleneck sizes `B,...` for dpt",
		number(1)).DefaultText("the preset's")
	g.Strings(&f.lrs, "lrs", "try the learning rates `[METHOD=]X,...`, for all methods or for one",
		checkRate).DefaultText("--lr")
	cmd.Hint("lr", "use --lrs to try several rates")
	g.String(&f.out, "out", "write the results and the report to `DIR`", cli.NotEmpty).Required()
	g.Bool(&f.dryRun, "dry-run", "list the runs, time a few steps of each on this machine, and exit")
	g = cmd.Group("Cluster")
	f.BindAddrs(g).DefaultText("local workers")
	f.Addrs = nil
	g.Int(&f.nodes, "nodes", "start `N` local workers, unless --coord is set", cli.Between(1, 1<<8)).
		DefaultText("as many as have work and fit in memory, up to half of the cores").Alias("workers")
	g.String(&f.shard, "shard", "run only shard `I/N` of the grid, counting from 0, in a subdirectory of --out; "+
		"dpt report merges the shards", cli.NotEmpty).DefaultText("the whole grid")
	f.devices.Bind(g)
	f.BindCredentials(cmd)
	shared := jobflags.BindShared(cmd)
	f.log.Bind(cmd.Group("Logging"))

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		grid, err := f.prepare(ctx, cmd, shared, f.log.Logger(std.Err))
		if err != nil {
			return err
		}
		if f.dryRun {
			return f.estimate(ctx, grid, std)
		}
		return f.run(ctx, cmd, grid, std)
	}

	return cmd
}

// prepare validates the flags and builds the grid.
func (f *sweepFlags) prepare(
	ctx context.Context, cmd *cli.Command, shared *jobflags.Flags, logger *slog.Logger,
) (grid sweep.Grid, err error) {
	request, columnTask, err := shared.Shared(ctx, logger, io.Discard)
	if err != nil {
		return grid, err
	}

	if request.EvalEvery != nil && *request.EvalEvery < 0 {
		return grid, cmd.Usagef("--eval-every -1: a sweep compares evaluations, want 0 or a number of steps")
	}
	if cmd.Changed("nodes") && len(f.Addrs) > 0 {
		return grid, cmd.Usagef("--nodes and --coord are mutually exclusive")
	}

	if err := f.devices.Check(cmd, &f.nodes, len(f.Addrs) == 0); err != nil {
		return grid, err
	}
	if len(f.Addrs) > 0 {
		err = f.Check(cmd)
	} else {
		err = cmd.Refuse("on a local sweep, which has a secret of its own; pass --coord to run on a cluster",
			security.Names...)
	}
	if err != nil {
		return grid, err
	}

	for i, model := range f.models {
		f.models[i], err = models.Pin(ctx, model, logger)
		if err != nil {
			return grid, fmt.Errorf("--models: %w", err)
		}
	}

	if len(f.Addrs) > 0 {
		shared.InspectRemote = f.Inspect(cmd)
	}
	families := map[string]job.Family{}
	for _, model := range f.backbones() {
		families[model], err = shared.Family(ctx, model, logger)
		if err != nil {
			return grid, err
		}
	}

	grid, err = f.grid(cmd, request, columnTask, families)
	if err == nil {
		err = checkRuns(grid)
	}
	if err != nil {
		return grid, shared.Explain(err)
	}

	// A remote coordinator's data may not exist on this machine.
	data := grid.Settings.Data
	_, statErr := os.Stat(data)
	mustBeLocal := len(f.Addrs) == 0 && !hub.IsDataURL(data)
	existsLocally := data != "" && statErr == nil
	if mustBeLocal || existsLocally {
		if err := checkSplits(grid); err != nil {
			return grid, err
		}
	}

	return grid, nil
}

// run executes the unfinished runs of grid and renders the report.
func (f *sweepFlags) run(ctx context.Context, cmd *cli.Command, grid sweep.Grid, std cli.IO) error {
	if grid.Total() == 0 {
		f.log.Logger(std.Err).Warn("this shard has no runs; use fewer shards", "shard", f.shard)
		return nil
	}

	f.out = grid.Shard.Dir(f.out)
	release, err := outputs.Claim(f.out)
	if err != nil {
		return err
	}
	defer release()

	if run, _ := outputs.ReadJobFile(f.out); run != nil {
		return fault.Permanent(fmt.Errorf("--out %s holds a training run; use another directory", f.out))
	}
	if err := report.CheckFiles(f.out); err != nil {
		return err
	}
	if err := sweep.WriteGrid(f.out, grid); err != nil {
		return fault.Permanent(err)
	}

	results, err := sweep.Open(f.out)
	if err != nil {
		return err
	}
	defer results.Close()

	line, above, logger := progress.WithLogger(std.Err, f.log)
	defer line.Stop()

	std.Err = above
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)

	remote := len(f.Addrs) > 0
	if !remote {
		if f.nodes == 0 {
			machine := localworkers.Machine{Cores: runtime.GOMAXPROCS(0), Memory: sysmem.Available()}
			f.nodes = defaultWorkers(ctx, machine, grid, logger, std.Err)
		}
		stop, err := f.startLocalQueue(ctx, cancel, logger, std.Err)
		if err != nil {
			return err
		}
		defer stop()
	}

	c, err := f.Client(client.Config{RetryTimeout: client.RetryForever, Logger: logger})
	if err != nil {
		return err
	}

	withdraw, err := endpoints.Announce(f.out, f.Addrs, f.Credentials.JobSecret())
	if err != nil {
		return err
	}
	defer withdraw()

	show := func(p sweep.Progress) { drawSweep(line, p) }
	if line == nil {
		log := progressLog{logger: logger}
		show = func(p sweep.Progress) { log.show(p, time.Now()) }
	}

	runner := &sweep.Runner{
		Jobs: queue{c}, Grid: grid, Results: results, Logger: logger, Poll: pollInterval,
		OnProgress: show,
		Finished: func(done, total int) {
			if _, err := report.Write(f.out); err != nil && done > 0 {
				logger.Warn("failed to render the report", "reason", err)
			}
		},
	}

	if remote {
		runner.Prefix = sweep.JobPrefix(f.out)
	}

	runErr := runner.Run(ctx)
	if errors.Is(runErr, context.Cause(ctx)) && ctx.Err() != nil {
		return fmt.Errorf("%w; %d of %d runs are finished; to resume, run: %s",
			runErr, results.Len(), grid.Total(), cmd.CommandLine())
	}
	if runErr != nil && results.Len() == 0 {
		return runErr
	}

	path, err := report.Write(f.out)
	if err := errors.Join(runErr, err); err != nil {
		return err
	}

	line.Stop()
	_, err = fmt.Fprintln(std.Out, path)
	return err
}

// drawSweep shows the progress of the sweep and its current run.
func drawSweep(line *progress.Line, p sweep.Progress) {
	const unitsPerRun = 1000
	done := int64(p.Done) * unitsPerRun
	parts := []string{fmt.Sprintf("%d of %s", p.Done, format.Count(p.Total, "run")), "", p.Run}
	if p.Left > 0 {
		parts[1] = format.Duration(p.Left.Seconds()) + " left"
	}

	if j := p.Job; j.GetTotalSteps() > 0 {
		done += unitsPerRun * j.Progress() / j.TotalSteps
		parts = append(parts, jobview.Position(j, j.Progress()))
		if j.Last != nil {
			parts = append(parts, fmt.Sprintf("loss %.4f", j.Last.Loss))
		}
		if j.Best != nil {
			parts = append(parts, "best "+jobview.Score(j.Best)+jobview.ToySuffix(j))
		}
	}

	line.Draw(done, int64(p.Total)*unitsPerRun, parts...)
}

// progressLog logs the current run when it starts and then periodically. It replaces the progress
// line if there is no terminal.
type progressLog struct {
	logger *slog.Logger
	run    string
	at     time.Time
}

func (l *progressLog) show(p sweep.Progress, now time.Time) {
	const interval = 30 * time.Second
	loggedRecently := p.Run == l.run && now.Sub(l.at) < interval
	if p.Job == nil || loggedRecently {
		return
	}
	l.at = now
	l.run = p.Run
	attrs := []any{"run", p.Run, "step", p.Job.Progress(), "of", p.Job.TotalSteps}
	if p.Left > 0 {
		attrs = append(attrs, "sweep_left", format.Duration(p.Left.Seconds()))
	}
	l.logger.Info("run in progress", attrs...)
}

// These defaults apply to the embedded model, on which the paper's 100 epochs would take hours.
const (
	embeddedSteps        = 50
	embeddedEvalEvery    = 25
	embeddedTarget       = 8
	embeddedFineTuningLR = 1e-3 // Short runs need a higher learning rate.
)

var embeddedNote = fmt.Sprintf("On the embedded model, prompt lengths of 20 or more are divided by five, and the "+
	"defaults are --steps %d, --eval-every %d, --max-target-length %d and --lrs ft=%g.",
	embeddedSteps, embeddedEvalEvery, embeddedTarget, embeddedFineTuningLR)

// withEmbeddedBudget returns the request with those defaults in place of the choices that it lacks.
func withEmbeddedBudget(request resolver.Request) resolver.Request {
	if request.Steps == 0 && request.Epochs == 0 {
		request.Steps = embeddedSteps
		request.EvalEvery = cmp.Or(request.EvalEvery, new(int64(embeddedEvalEvery)))
	}
	request.MaxTargetLength = cmp.Or(request.MaxTargetLength, embeddedTarget)
	return request
}
