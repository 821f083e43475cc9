package commands

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/fault"
)

// resumeCommand returns the "dpt resume" command.
func resumeCommand() *cli.Command {
	cmd := cli.NewCommand("dpt resume", "RUN_DIR",
		"Continue a stopped or failed job from its last committed step, or extend a job with its optimizer state "+
			"and data order. RUN_DIR is the output directory of dpt train or dpt-coord, whose flags apply again. "+
			"With replicas, resume each one.")
	cmd.Notes = "Any credential flag replaces all of the run's own."
	cmd.Common = []string{"steps", "epochs", "threads", "allow-mixed-numerics", "token", "secret-file"}
	cmd.Service = true
	cmd.Short = "Continue or extend a job"
	cmd.Examples = []cli.Example{{Command: "dpt resume --epochs 200 runs/cb"}}
	cmd.MaxArgs = 1
	cmd.Hint("out", "pass the run's directory as an argument")

	var r resumeOptions
	g := cmd.Group("Training")
	g.Int64(&r.Steps, "steps", "extend the job to `N` steps in total", cli.AtLeast(int64(1))).DefaultText("unchanged")
	g.Int(&r.Epochs, "epochs", "extend the job to `N` epochs in total", cli.Between(1, job.MaxEpochs)).
		DefaultText("unchanged")
	g.Int(&r.Threads, "threads", "use `N` CPU threads per local worker; does not affect results", cli.AtLeast(0)).
		DefaultText("unchanged")
	flags.BindMixedNumerics(g, &r.AllowMixedNumerics)
	new(security.Flags).BindCoordinator(cmd, cmd.Group("Security")) // GivenArgs passes them on.

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if cmd.Arg(0) == "" {
			return cmd.Usagef("no run given; pass the output directory of dpt train or dpt-coord")
		}
		if err := cli.NotURL(cmd.Arg(0)); err != nil {
			return cmd.Usagef("%s: %s", cmd.Arg(0), err)
		}
		r.TypedThreads = cmd.Typed("threads")
		r.Credentials = cmd.GivenArgs(security.Names...)
		return resumeRun(ctx, cmd.Arg(0), r, std)
	}
	return cmd
}

// resumeOptions holds the flags of dpt resume.
type resumeOptions struct {
	Steps              int64 // Steps or Epochs, if positive, is the new total.
	Epochs             int
	Threads            int  // Threads, if positive, replaces the run's number.
	TypedThreads       bool // TypedThreads is set unless a variable or a config file has supplied Threads.
	AllowMixedNumerics bool
	// Credentials holds the credential flags that were typed, as --NAME=VALUE. They replace all of the
	// run's own, because a mix of two modes could only be refused.
	Credentials []string
}

// credentialsKey records the mode of the credentials among the flags in job.json. The value of
// --secret is not recorded, so nothing else would show that the run needs it.
const credentialsKey = "credentials"

// transientFlags apply to one command rather than to its run.
var transientFlags = []string{"out", "resume", "overwrite", "config", "log-format", "log-level", "quiet"}

// resumeRun continues or extends the run in dir, with its recorded settings and the flags of its process.
func resumeRun(ctx context.Context, dir string, r resumeOptions, std cli.IO) error {
	f, err := run.Open(dir)
	if err == nil && f == nil {
		err = errors.New("it has no job.json; pass the output directory of dpt train or dpt-coord, or resume " +
			"a sweep by repeating its command")
	}
	if err == nil {
		err = f.PrepareResume(dir, r.Steps, r.Epochs)
	}
	if err != nil {
		return fault.Permanent(fmt.Errorf("cannot resume %s: %w", dir, err))
	}

	bind := newTrainCommand
	if _, isCoordinator := f.Flags["local"]; isCoordinator {
		bind = newCoordinatorCommand
	}
	cfg, o := coordinatorDefaults()
	log := cli.DefaultLog()
	cmd := bind(&cfg, &o, &log)

	if len(r.Credentials) > 0 && !cmd.Has("insecure") {
		return fault.Permanent(fmt.Errorf("credential flags have no effect on %s, because a run of dpt train admits "+
			"only its own workers; omit them", dir))
	}
	if err := r.restoreFlags(cmd, dir, f.Flags); err != nil {
		return err
	}
	if err := o.check(cmd, &cfg); err != nil {
		return err
	}
	hadSecret := f.Flags[credentialsKey] == string(security.Secret)
	if hadSecret && o.credentials.Mode() == security.UserCA {
		return fault.Permanent(fmt.Errorf("cannot resume %s: it was started with a secret, which is not recorded, and "+
			"without which its workers and replicas cannot connect; pass --secret-file, or set DPT_SECRET", dir))
	}

	cfg.Choices = f.Choices
	o.resumes = cli.Invocation("dpt resume", dir)
	resolve := func() (*resolver.Resolved, error) { return &resolver.Resolved{Settings: *f.Settings}, nil }
	err = o.run(ctx, cmd, resolve, &cfg, log.For(std.Err), std)
	if errors.Is(err, fs.ErrNotExist) && errors.As(err, new(*coordinator.LoadError)) {
		return fmt.Errorf("%w; if the model or the data has moved, repeat the %s command with the new paths and "+
			"--resume", err, cmd.Name)
	}
	return err
}

// restoreFlags sets the flags of cmd to those of the process that last ran in dir, as changed by r.
func (r resumeOptions) restoreFlags(cmd *cli.Command, dir string, recorded map[string]string) error {
	values := maps.Clone(recorded)
	maps.DeleteFunc(values, func(name, _ string) bool {
		isReplaced := len(r.Credentials) > 0 && slices.Contains(security.Names, name)
		isDerived := name == "peers" && recorded["peers-dns"] != ""
		return !cmd.Has(name) || slices.Contains(transientFlags, name) || isReplaced || isDerived
	})
	values["resume"] = "true"
	values["out"] = dir
	if r.Threads > 0 {
		values["threads"] = fmt.Sprint(r.Threads)
	}
	if r.AllowMixedNumerics {
		values["allow-mixed-numerics"] = "true"
	}

	defaults := cmd.Values()
	for name, value := range values {
		if value == defaults[name] && name != "listen" { // The default of --listen depends on other flags.
			continue
		}
		set := cmd.Restore
		if name == "threads" && r.TypedThreads {
			set = cmd.Cobra().Flags().Set
		}
		if err := set(name, value); err != nil {
			return cmd.Usagef("the flags in %s: %s", filepath.Join(dir, "job.json"), err)
		}
	}
	return cmd.Parse(r.Credentials)
}
