package commands

import (
	"cmp"
	"context"
	"runtime"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/localworkers"
	"github.com/dptune/dpt/cmd/internal/terminal"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/sysmem"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/worker/launch"
)

// Coordinator returns the dpt-coord command.
func Coordinator() *cli.Command { return buildCoordinator(newCoordinatorCommand) }

func buildCoordinator(bind binder) *cli.Command {
	cfg, o := coordinatorDefaults()
	log := cli.DefaultLog()
	cmd := bind(&cfg, &o, &log)
	cmd.Service = true
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		log = log.For(std.Err)
		if err := o.check(cmd, &cfg); err != nil {
			return err
		}
		if o.local {
			if err := o.devices.Start(ctx, cfg.WaitTimeout, log.Logger(std.Err)); err != nil {
				return err
			}
		}

		cfg.Choices = o.job.Choices()
		if cfg.Overwrite {
			cfg.Choices[run.Overwrite] = "true"
		}
		if out := cfg.Out; !cfg.Overwrite && !o.dryRun {
			o.job.Continued = func(task string) *job.Settings {
				return trainedSettings(cmp.Or(out, defaultOut(task)))
			}
		}
		resolve := func() (*resolver.Resolved, error) { return o.job.Resolve(ctx, log.Logger(std.Err), std.Err) }
		if o.dryRun {
			return o.estimate(ctx, cmd, resolve, log, std)
		}
		return o.run(ctx, cmd, resolve, &cfg, log, std)
	}
	return cmd
}

// trainedSettings returns the settings of the run in dir if it has a step, and otherwise nil.
func trainedSettings(dir string) *job.Settings {
	r, _ := run.Open(dir) // The coordinator reports an error.
	if r == nil || !r.HasSteps(dir) {
		return nil
	}
	return r.Settings
}

// reportGrace is how long a coordinator that has stayed waits for the reader of its result when it stops.
const reportGrace = 2 * time.Second

// run completes cfg, runs the coordinator, and prints the result of the job.
func (o *coordinatorOptions) run(
	ctx context.Context, cmd *cli.Command, resolve resolveFunc, cfg *coordinator.Config, log cli.Log, std cli.IO,
) error {
	start := time.Now()
	stderr := std.Err
	var display terminal.Display // With a bar, all other output appears above it.
	display, std.Err, cfg.Logger = terminal.NewDisplay(std.Err, log, false)
	if err := o.configureJob(ctx, resolve, cfg, stderr); err != nil {
		return err
	}
	secure, err := o.openCredentials(ctx, cfg)
	if err != nil {
		return err
	}
	awaitDisplay, stopMonitor, err := o.monitor(ctx, cfg, secure, display, log, std.Err)
	if err != nil {
		return err
	}

	// A coordinator that stays reports the outcome when the job ends, which may be days before it exits.
	// It does not wait for the reader meanwhile, who may be paused.
	var reported chan struct{}
	cfg.Observer.Staying = func(res *coordinator.Result, err error) {
		reported = make(chan struct{})
		go func() {
			defer close(reported)
			awaitDisplay()
			if err == nil {
				err = o.summarize(std.Out, res, time.Since(start), log)
			}
			if err != nil {
				cfg.Logger.Error("the job has no result", "reason", o.explain(cmd, err))
			}
			cfg.Logger.Info("the job has ended; serving its status and files until stopped")
		}()
	}

	res, err := o.serve(ctx, cmd, cfg, secure, log, std)
	stayed := reported != nil
	if stayed {
		select {
		case <-reported:
		case <-time.After(reportGrace):
		}
	}
	stopMonitor()
	if err != nil && stayed {
		return &cli.OutcomeError{Err: o.explain(cmd, err)}
	}
	if err != nil || stayed {
		return o.explain(cmd, err)
	}
	return o.summarize(std.Out, res, time.Since(start), log)
}

// serve opens the ports, claims the output directory and runs the coordinator.
func (o *coordinatorOptions) serve(
	ctx context.Context, cmd *cli.Command, cfg *coordinator.Config, secure *auth.Transport, log cli.Log, std cli.IO,
) (*coordinator.Result, error) {
	if err := o.openListeners(ctx, cmd, cfg, secure); err != nil {
		return nil, err
	}
	defer cfg.Listener.Close()
	release, err := o.claim(cfg, secure)
	if err != nil {
		return nil, err
	}
	defer release()

	// A coordinator's heap is small, and each step copies the trainer state several times. Untouched
	// memory, which is not resident, keeps the garbage collector from running every few steps.
	ballast := make([]byte, 32<<20)
	defer runtime.KeepAlive(ballast)
	sysmem.LimitHeap()

	if o.local {
		o.suggestBF16(cfg)
		runWorker := localworkers.Runner(ctx, cfg.Nodes, &o.devices, o.credentials, log, std.Err)
		return launch.Run(ctx, launch.Config{Config: *cfg, RunWorker: runWorker})
	}
	return coordinator.Run(ctx, *cfg)
}

// suggestBF16 speaks for the local workers, whose own logs are quiet. It does so only before the first
// step, because a job that has begun keeps its dtype.
func (o *coordinatorOptions) suggestBF16(cfg *coordinator.Config) {
	next := cfg.Observer.JobStarted
	cfg.Observer.JobStarted = func(spec job.Spec, step ids.Step) {
		if options := o.devices.Options(0); step == 0 && options.Device == model.CPU {
			flags.SuggestBF16(cfg.Logger, options, spec.Model)
		}
		if next != nil {
			next(spec, step)
		}
	}
}
