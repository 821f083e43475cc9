package commands

import (
	"context"
	"fmt"
	"io"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/dryrun"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/terminal"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/fault"
)

// resolveFunc returns the settings of the job. It may read all of the job's data.
type resolveFunc func() (*resolver.Resolved, error)

// resolveGrace is how long a mistake in the settings may take to be reported before the coordinator
// creates its directory and starts to answer.
const resolveGrace = time.Second

// configureJob tells the coordinator where the settings, the model and the data of its job come
// from. Downloads report their progress to w.
func (o *coordinatorOptions) configureJob(
	ctx context.Context, resolve resolveFunc, cfg *coordinator.Config, w io.Writer,
) error {
	cfg.FindModel = func(ctx context.Context, model string) (string, error) {
		return flags.FindModel(ctx, model, cfg.Logger, w)
	}

	resolve = sync.OnceValues(resolve)
	cfg.Resolve = func(ctx context.Context) (job.Settings, error) {
		resolved, err := resolve()
		if err != nil {
			return job.Settings{}, err
		}
		s := resolved.Settings
		o.typed = &s
		_, err = flags.FindData(ctx, s.Data, s.TaskNames(), cfg.Logger, w) // This download shows its progress.
		return s, err
	}
	return o.awaitSettings(ctx, resolve, cfg)
}

// awaitSettings starts to resolve the settings. It waits for them beyond resolveGrace only if the
// workers are local, or if they name the output directory.
func (o *coordinatorOptions) awaitSettings(ctx context.Context, resolve resolveFunc, cfg *coordinator.Config) error {
	// Only the other replicas can tell whether an error is the job's or this machine's, and a
	// coordinator that stays must tell its workers and clients of one.
	if (cfg.Replication != nil || cfg.Stay) && cfg.Out != "" {
		return nil
	}

	done := make(chan struct{})
	go func() { // A read cannot be interrupted, so this goroutine may last until the process exits.
		defer close(done)
		_, _ = resolve()
	}()

	var grace <-chan time.Time
	if !o.local && cfg.Out != "" {
		grace = time.After(resolveGrace)
	}
	var watchdog coordinator.LoadWatchdog
	defer watchdog.Stop()
	for resolving := true; resolving; {
		select {
		case <-done:
			resolving = false
		case <-grace:
			return nil
		case <-ctx.Done():
			return errNotStarted
		case <-time.After(time.Second):
			if err := watchdog.Check(cfg.WaitTimeout); err != nil {
				return err
			}
		}
	}

	resolved, err := resolve()
	if err == nil && cfg.Out == "" {
		cfg.Out = defaultOut(resolved.Task)
		cfg.Flags["out"] = cfg.Out
	}
	if err != nil && cfg.Out != "" {
		if previous, _ := run.Open(cfg.Out); cfg.MayContinueUnresolved(previous) {
			return nil // The coordinator reports err unless the run continues.
		}
	}
	return err
}

// defaultOut returns the output directory of a job on the comma-separated tasks.
func defaultOut(tasks string) string {
	return filepath.Join("runs", strings.ReplaceAll(strings.ToLower(tasks), ",", "+"))
}

// estimate implements --dry-run.
func (o *coordinatorOptions) estimate(
	ctx context.Context, cmd *cli.Command, resolve resolveFunc, log cli.Log, std cli.IO,
) error {
	resolved, err := resolve()
	if err != nil {
		return err
	}
	if _, err := fmt.Fprintln(std.Out, dryrun.FormatSettings(resolved, cmd.Has)); err != nil {
		return err
	}

	s := resolved.Settings
	logger := log.Logger(std.Err)
	if err := flags.FindJobFiles(ctx, &s, logger, std.Err); err != nil {
		return err
	}

	j, err := job.Load(s, logger)
	if err != nil {
		return fault.Permanent(err)
	}
	fmt.Fprintln(std.Out, dryrun.Describe(j))

	switch {
	case s.FineTunes():
		_, err = fmt.Fprintln(std.Out, "To time full fine-tuning, train a short run with --steps.")
		return err
	case !o.local:
		_, err = fmt.Fprintln(std.Out,
			"A coordinator does not train, so it is not timed. To time a worker's machine,\n"+
				"pass the job's flags to dpt train there, with --dry-run and any --gpus.")
		return err
	}

	fmt.Fprintln(std.Out, "Loading the model, and timing it for up to 20 seconds.")
	estimate, err := dryrun.Measure(ctx, j, s.Model, o.devices.Options(0), 10*time.Second)
	if err != nil {
		return err
	}
	return estimate.Print(std.Out)
}

// summarize prints the result of a finished job. elapsed is this process's wall time.
func (o *coordinatorOptions) summarize(w io.Writer, res *coordinator.Result, elapsed time.Duration, log cli.Log) error {
	outcome, err := outputs.ReadOutcome(res.Out)
	if err != nil {
		return err
	}
	if res.AlreadyDone && !log.JSON() {
		fmt.Fprint(w, cli.Fit(w, "This job had already finished; its outputs were rewritten. Use a different --out "+
			"to start a new job.\n"))
	}
	report := terminal.Summary{Outcome: *outcome, Dir: res.Out, Typed: o.typed, Elapsed: elapsed}
	return report.Write(w, log.JSON())
}
