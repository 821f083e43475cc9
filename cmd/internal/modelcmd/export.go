package modelcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
)

// The formats that dpt export writes.
const (
	formatPEFT   = "peft"
	formatPrompt = "prompt"
)

type exportFlags struct {
	prompt string
	flags.Coordinator
	state     string
	job       string
	step      int64
	best      bool
	format    string
	out       string
	model     string
	baseModel string
	force     bool
}

// Export returns the "dpt export" command.
func Export() *cli.Command {
	f := exportFlags{format: formatPEFT, step: int64(outputs.BestStep)}
	cmd := cli.NewCommand("dpt export",
		"(--prompt FILE | --coord ADDRESS | --state DIR) [--job NAME] [--step N] --out PATH",
		"Export a prompt as an adapter for Hugging Face PEFT. The prompt can come from a file, a running "+
			"coordinator, or the state directory of a stopped coordinator.")
	cmd.Short = "Export a prompt as a PEFT adapter"
	cmd.Notes = "A coordinator retains the best and final prompts of recent jobs, and the last few hundred steps of " +
		"the newest job. --format prompt writes the same prompt.safetensors as the job itself.\n\nA non-empty --out " +
		"requires --force, which overwrites the adapter's files and keeps all others."
	cmd.Examples = []cli.Example{{
		Command: "dpt export --prompt runs/r1/prompt.safetensors --out adapter --base-model google-t5/t5-large",
	}, {
		Text:    "Export the best prompt of the running job:",
		Command: "dpt export --coord trainer:7070 --insecure --out adapter",
	}, {
		Text:    "Export step 120 from a stopped coordinator:",
		Command: "dpt export --state runs/r1/state --step 120 --format prompt --out step120.safetensors",
	}}
	g := cmd.Group("Prompt")
	g.String(&f.prompt, "prompt", "read the prompt from `FILE` or from a PEFT adapter directory", models.CheckPrompt)
	f.BindAddrs(g)
	g.String(&f.state, "state", "read the prompt from the state directory `DIR` of a stopped coordinator",
		cli.ExistingDir)
	g.String(&f.job, "job", "select the job by `NAME` or ID", cli.NotEmpty).
		DefaultText("the current or most recent job")
	g.Int64(&f.step, "step", "export the prompt after step `N`", cli.AtLeast[int64](0)).DefaultText("--best")
	g.Bool(&f.best, "best", "export the best prompt, or the latest if there was no evaluation")
	g = cmd.Group("Export")
	g.Choice(&f.format, "format", "write a PEFT adapter directory or a prompt.safetensors file",
		formatPEFT, formatPrompt)
	g.String(&f.out, "out", "write to `PATH`", cli.NotEmpty).Required()
	g.String(&f.model, "model", "read the layer and head counts from "+models.Usage,
		models.Check)
	g.String(&f.baseModel, "base-model", "record `NAME` as the base model in the adapter config",
		cli.NotEmpty).DefaultText("--model, or the job's model")
	g.Bool(&f.force, "force", "overwrite existing files")
	f.Security.Bind(cmd.Group("Security"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(cmd); err != nil {
			return err
		}
		p, name, about, err := f.read(ctx, std)
		if err != nil {
			return err
		}
		if f.format == formatPrompt {
			return f.writePrompt(p)
		}
		if f.model, err = models.Find(ctx, f.model, cli.DefaultLog().Logger(std.Err), std.Err); err != nil {
			return err
		}
		name = cmp.Or(f.baseModel, hub.NameOf(f.model), name)
		// Without a model only d_model is known. PEFT infers the other sizes when loading.
		config := fmt.Appendf(nil, `{"d_model": %d}`, p.Dim)
		if f.model != "" {
			m, err := checkpoint.OpenModel(f.model)
			if err != nil {
				return err
			}
			config = m.Config()
			if err := m.Close(); err != nil {
				return err
			}
		}
		return f.writeDir(func(dir string) error { return adapter.ExportPEFT(dir, p, name, config, about...) })
	}
	return cmd
}

func (f *exportFlags) check(cmd *cli.Command) error {
	var sources []string
	for _, name := range []string{"prompt", "coord", "state"} {
		if cmd.Changed(name) {
			sources = append(sources, "--"+name)
		}
	}
	switch {
	case len(sources) == 0:
		return cmd.Usagef("no prompt specified; pass --prompt FILE, --coord ADDRESS or --state DIR")
	case len(sources) > 1:
		return cmd.Usagef("%s and %s are mutually exclusive", sources[0], sources[1])
	case f.best && cmd.Changed("step"):
		return cmd.Usagef("--best and --step %d are mutually exclusive", f.step)
	case f.prompt != "" && (f.job != "" || f.best || cmd.Changed("step")):
		return cmd.Usagef("--job, --step and --best require --coord or --state")
	case cmd.Changed("coord"):
		return f.Coordinator.Check(cmd)
	}
	return nil
}

// read returns the prompt, its base model's name and the facts for its model card.
func (f *exportFlags) read(
	ctx context.Context, std cli.IO,
) (p adapter.File, baseModel string, about []adapter.Fact, err error) {
	if f.prompt != "" {
		p, err = adapter.Read(f.prompt)
		return p, "", nil, err
	}
	var answer *coordpb.JobPrompt
	wanted := &coordpb.GetPrompt{Job: f.job, Step: f.step}
	if f.state != "" {
		answer, err = coordinator.ReadStoppedPrompt(f.state, wanted, cli.DefaultLog().Logger(std.Err))
	} else {
		var c *client.Client
		if c, err = f.Client(client.Config{}); err == nil {
			answer, err = coordpb.NewPromptsClient(c).Get(ctx, wanted)
		}
	}
	if err != nil {
		return p, "", nil, err
	}
	p, spec, about, err := coordinator.TrainedPrompt(answer)
	return p, hub.NameOf(spec.Model), about, err
}

// writePrompt writes a prompt file to --out.
func (f *exportFlags) writePrompt(p adapter.File) error {
	info, err := os.Stat(f.out)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("export to %s: %w", f.out, err)
	case info.IsDir():
		return fmt.Errorf("export to %s: found a directory, want the name of a file", f.out)
	case !f.force:
		return fmt.Errorf("export to %s: the file exists; choose a new file or pass --force", f.out)
	}
	return adapter.Write(f.out, p)
}

// writeDir creates --out atomically. With --force, a non-empty directory is updated in place.
func (f *exportFlags) writeDir(write func(dir string) error) error {
	entries, err := os.ReadDir(f.out)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
	case len(entries) == 0:
		err = checkpoint.CreateDir(f.out, write)
	case f.force:
		err = write(f.out)
	default:
		err = fmt.Errorf("it already contains %s; choose an empty or new directory, or pass --force", entries[0].Name())
	}
	if err != nil {
		return fmt.Errorf("export to %s: %w", f.out, err)
	}
	return nil
}
