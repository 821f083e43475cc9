package traincmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/model/hub"
)

// ResumeOptions configures [ResumeRun].
type ResumeOptions struct {
	Steps              int64 // Steps or Epochs, if positive, is the new total.
	Epochs             int
	AllowMixedNumerics bool
}

// restoredFlags are the flags outside job.Settings that a resumed run keeps.
var restoredFlags = []string{
	"nodes", "gpus", "dtype", "engine", "threads", "allow-mixed-numerics", "state-dir", "log-examples",
}

// ResumeRun continues or extends the local run in dir, with the settings in its job.json.
func ResumeRun(ctx context.Context, dir string, r ResumeOptions, std cli.IO) error {
	jobFile, err := readResumable(dir)
	if err == nil {
		// Like dpt train, a command that is repeated after its last step completes the outputs.
		requestedSteps := cmp.Or(r.Steps, int64(r.Epochs)*jobFile.Settings.StepsPerEpoch)
		repeated := requestedSteps == jobFile.Settings.Steps
		err = jobFile.Request.Extend(jobFile.Settings, jobFile.Finished && !repeated, r.Steps, r.Epochs)
	}

	if err != nil {
		return cli.Permanent(fmt.Errorf("cannot resume %s: %w", dir, err))
	}

	settings := *jobFile.Request
	settings.Model = jobFile.Settings.Model
	if _, err := os.Stat(settings.Model); err != nil {
		settings.Model = hub.NameOf(settings.Model) // Download the same commit again.
	}

	if jobFile.Flags == nil { // The Go API started the run.
		jobFile.Flags = map[string]string{}
	}
	jobFile.Flags["steps"] = fmt.Sprint(settings.Steps)
	jobFile.Flags["epochs"] = fmt.Sprint(settings.Epochs)
	if r.AllowMixedNumerics {
		jobFile.Flags["allow-mixed-numerics"] = "true"
	}

	args := []string{"--resume", "--out=" + dir}
	for _, name := range restoredFlags {
		if value := jobFile.Flags[name]; value != "" {
			args = append(args, "--"+name+"="+value)
		}
	}

	cfg, o := defaults()
	log := cli.DefaultLog()
	cmd, _ := newTrainCommand(&cfg, &o, &log)
	if err := cmd.Parse(args); err != nil {
		return err
	}

	o.listen = "127.0.0.1:0"
	o.resumed = jobFile
	o.security.UseAuthority()
	if err := cmp.Or(o.devices.Check(cmd, &cfg.Nodes, true), o.http.Check(cmd, &o.security)); err != nil {
		return err
	}
	return o.run(ctx, cmd, settings, cfg, log.For(std.Err), std)
}

// readResumable reads the job.json of a local run that still has its state.
func readResumable(dir string) (*outputs.JobFile, error) {
	f, err := outputs.ReadJobFile(dir)
	switch {
	case err != nil:
		return nil, err
	case f == nil:
		return nil, errors.New("it has no job.json; pass the output directory of dpt train")
	case f.Flags["queue"] == "true":
		return nil, errors.New("it belongs to a queue; pass --coord and the job's name")
	case f.Request == nil || f.Flags["local"] == "false":
		return nil, errors.New("it does not record a local run; repeat its command with --resume")
	case f.Request.CheckFormat() != nil:
		return nil, f.Request.CheckFormat()
	}

	if _, err := os.Stat(cmp.Or(f.Flags["state-dir"], filepath.Join(dir, "state"))); err != nil {
		return nil, fmt.Errorf("%w; restore the state, or start a new run from the adapter with --init", err)
	}
	return f, nil
}

// recordCommand sets the fields of cfg that job.json records for ResumeRun, which may be called in
// another working directory. It returns the command that continues the run after an interruption.
func (o *options) recordCommand(cmd *cli.Command, cfg *coordinator.Config) (resumeCommand string) {
	cfg.Version = cli.Version()
	cfg.Flags = cmd.Values()
	resumeCommand = cmd.CommandLine()
	for _, origin := range o.origins {
		if cmd.Has(origin.Name) {
			cfg.Flags[origin.Name] = origin.Value
		}
	}
	for _, name := range o.unused {
		delete(cfg.Flags, name)
	}

	if o.resumed != nil {
		cfg.Flags = o.resumed.Flags
		resumeCommand = cli.Invocation("dpt resume", cfg.Out)
	}
	return resumeCommand
}
