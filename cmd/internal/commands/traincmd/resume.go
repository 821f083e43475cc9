package traincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/flags/security"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/hub"
)

// Resume returns the "dpt resume" command.
func Resume() *cli.Command {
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
	g.Int(&r.Epochs, "epochs", "extend the job to `N` epochs in total", cli.Between(1, 1<<30)).DefaultText("unchanged")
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
		r.Credentials = cmd.GivenArgs(security.Names...)
		return resumeRun(ctx, cmd.Arg(0), r, std)
	}
	return cmd
}

// resumeOptions holds the flags of dpt resume.
type resumeOptions struct {
	Steps              int64 // Steps or Epochs, if positive, is the new total.
	Epochs             int
	Threads            int // Threads, if positive, replaces the run's number.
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

// resumeRun continues or extends the run in dir. It repeats the run's command with
// --resume, and with the settings in job.json instead of the job's flags.
func resumeRun(ctx context.Context, dir string, r resumeOptions, std cli.IO) error {
	f, err := readResumable(dir, r)
	if err != nil {
		return fault.Permanent(fmt.Errorf("cannot resume %s: %w", dir, err))
	}

	bind := newTrainCommand
	if _, isCoordinator := f.Flags["local"]; isCoordinator {
		bind = newCommand
	}
	cfg, o := defaults()
	log := cli.DefaultLog()
	cmd, jobFlags := bind(&cfg, &o, &log)

	if len(r.Credentials) > 0 && !cmd.Has("insecure") {
		return fault.Permanent(fmt.Errorf("credential flags have no effect on %s, because a run of dpt train admits "+
			"only its own workers; omit them", dir))
	}

	resolved := &resolver.Resolved{Settings: *f.Request}
	args := append([]string{"--resume", "--out=" + dir}, r.Credentials...)
	defaultValues := cmd.Values()
	for _, name := range slices.Sorted(maps.Keys(f.Flags)) {
		value := f.Flags[name]
		switch {
		case slices.Contains(jobFlags.Names(), name):
			resolved.Origins = append(resolved.Origins, resolver.Origin{Name: name, Value: value})
		case !cmd.Has(name) || slices.Contains(transientFlags, name):
		case len(r.Credentials) > 0 && slices.Contains(security.Names, name):
		case value != defaultValues[name] || name == "listen": // Its default depends on other flags.
			args = append(args, "--"+name+"="+value)
		}
	}

	if err := cmd.Parse(args); err != nil {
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

	cfg.CommandDigest = f.CommandDigest
	o.resumes = cli.Invocation("dpt resume", dir)
	resolve := func() (*resolver.Resolved, error) { return resolved, nil }
	err = o.run(ctx, cmd, resolve, &cfg, log.For(std.Err), std)
	if errors.Is(err, fs.ErrNotExist) && errors.As(err, new(*coordinator.LoadError)) {
		return fmt.Errorf("%w; if the model or the data has moved, repeat the %s command with the new paths and "+
			"--resume", err, cmd.Name)
	}
	return err
}

// readResumable reads the job.json of a run that still has its state, and applies r to
// its request and flags.
func readResumable(dir string, r resumeOptions) (*outputs.JobFile, error) {
	f, err := outputs.ReadJobFile(dir)
	switch {
	case err != nil:
		return nil, err
	case f == nil:
		return nil, errors.New("it has no job.json; pass the output directory of dpt train or dpt-coord, or resume " +
			"a sweep by repeating its command")
	case f.Request == nil:
		return nil, fmt.Errorf("its job.json has no settings: %w", job.ErrOtherFormat)
	}
	if err := f.Request.CheckFormat(); err != nil {
		return nil, err
	}
	f.Flags = maps.Collect(maps.All(f.Flags)) // A run of the Go API may have none.
	if err := locateState(dir, f.Flags); err != nil {
		return nil, err
	}

	// Like dpt train, a command that is repeated after its last step completes the outputs.
	var finishedAt int64
	total := cmp.Or(r.Steps, int64(r.Epochs)*f.Settings.StepsPerEpoch)
	if repeated := total == f.Step && total == f.Settings.Steps; f.Finished && !repeated {
		finishedAt = f.Step
	}
	if err := f.Request.Extend(f.Settings, finishedAt, r.Steps, r.Epochs); err != nil {
		return nil, err
	}

	if total != 0 && total != f.Settings.Steps {
		f.CommandDigest = ids.Sum(fmt.Append(nil, "dpt resume ", total)).Short()
	}

	if _, err := os.Stat(f.Request.Model); err != nil {
		f.Request.Model = hub.NameOf(f.Request.Model) // The user may have named a cache's directory.
	}

	f.Flags["steps"] = fmt.Sprint(f.Request.Steps)
	f.Flags["epochs"] = fmt.Sprint(f.Request.Epochs)
	if r.Threads > 0 {
		f.Flags["threads"] = fmt.Sprint(r.Threads)
	}
	if r.AllowMixedNumerics {
		f.Flags["allow-mixed-numerics"] = "true"
	}
	if f.Flags["peers-dns"] != "" {
		delete(f.Flags, "peers") // They were derived from it.
	}
	return f, nil
}

// locateState sets the state directory in the recorded flags of the run in dir, which may have been
// copied or moved since.
func locateState(dir string, flags map[string]string) error {
	state := cmp.Or(flags["state-dir"], "state")
	own := filepath.Join(dir, "state")
	switch {
	case !filepath.IsAbs(state):
		state = filepath.Join(dir, state)
	case isCopyOf(dir, flags["out"], state):
		if _, err := os.Stat(own); err != nil {
			return fmt.Errorf("it is a copy of the run in %s, whose state is in %s; copy that directory to %s",
				flags["out"], state, own)
		}
		state = own
	}
	if flags["state-dir"] != "" {
		flags["state-dir"] = state
	}

	// A replica that has lost its state gets it from the others.
	replicated := flags["peers"] != "" || flags["peers-dns"] != ""
	if _, err := os.Stat(state); err != nil && !replicated {
		return fmt.Errorf("%w; restore the state, or start a new run from the adapter with --init", err)
	}
	return nil
}

// isCopyOf reports whether original is another directory than dir, and still has a run with this state.
func isCopyOf(dir, original, state string) bool {
	dirInfo, errDir := os.Stat(dir)
	originalInfo, errOriginal := os.Stat(original)
	if errDir != nil || errOriginal != nil || os.SameFile(dirInfo, originalInfo) {
		return false
	}
	f, _ := outputs.ReadJobFile(original) // An unreadable file is no run.
	return f != nil && f.Flags["state-dir"] == state
}
