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
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
)

// The formats that dpt export writes.
const (
	formatPEFT   = "peft"
	formatPrompt = "prompt"
)

// exportFlags are the flags of dpt export.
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
		"Writes a prompt as an adapter that Hugging Face PEFT loads onto the T5 it was trained with. The prompt comes "+
			"from a file, from a coordinator while its job runs or after it, or from the data directory of a "+
			"coordinator that does not run.")
	cmd.Short = "Export a prompt as a PEFT adapter"
	cmd.Notes = "A coordinator has the best prompt and the last one of each of the last few jobs, and those of the " +
		"last few hundred steps of the newest. With --format prompt, --out is the file that the job itself writes as " +
		"prompt.safetensors after the same step.\n\n" +
		"An --out that holds files is left alone without --force. With it, the adapter's files are " +
		"written there and other files stay."
	cmd.Examples = []cli.Example{{
		Command: "dpt export --prompt runs/r1/prompt.safetensors --out adapter --base-model google-t5/t5-large",
	}, {
		Text:    "The best prompt so far of the job that runs:",
		Command: "dpt export --coord trainer:7070 --insecure --out adapter",
	}, {
		Text:    "The prompt after step 120 of a coordinator that has stopped:",
		Command: "dpt export --state runs/r1/state --step 120 --format prompt --out step120.safetensors",
	}}
	g := cmd.Group("Prompt")
	g.String(&f.prompt, "prompt", "prompt `FILE` of a run, or a PEFT adapter's directory", models.CheckPrompt)
	f.BindAddrs(g)
	g.String(&f.state, "state", "data directory of a coordinator that does not run, as `DIR`: state in its --out",
		cli.ExistingDir)
	g.String(&f.job, "job", "`NAME` or id of a job in the coordinator's queue", cli.NotEmpty).
		DefaultText("the one that runs, or ran last")
	g.Int64(&f.step, "step", "the prompt after `N` steps", cli.AtLeast[int64](0)).DefaultText("--best")
	g.Bool(&f.best, "best", "the prompt of the best evaluation, or the last one if there is none")
	g = cmd.Group("Export")
	g.Choice(&f.format, "format", "what to write: an adapter's directory, or prompt.safetensors",
		formatPEFT, formatPrompt)
	g.String(&f.out, "out", "`PATH` to write", cli.NotEmpty).Required()
	g.String(&f.model, "model", "that the prompt belongs to, for its numbers of layers and heads, "+models.Usage,
		models.Check)
	g.String(&f.baseModel, "base-model", "`NAME` of the model in the adapter's config, as PEFT will look it up",
		cli.NotEmpty).DefaultText("that of --model, or the job's")
	g.Bool(&f.force, "force", "write into a directory that is not empty, or over a file")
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
		// Without the model only the prompt's own size is known; PEFT asks the model for the rest.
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
		return f.writeDir(func(dir string) error { return checkpoint.ExportPEFT(dir, p, name, config, about...) })
	}
	return cmd
}

// check checks the flags together.
func (f *exportFlags) check(cmd *cli.Command) error {
	var sources []string
	for _, name := range []string{"prompt", "coord", "state"} {
		if cmd.Changed(name) {
			sources = append(sources, "--"+name)
		}
	}
	switch {
	case len(sources) == 0:
		return cmd.Usagef("no prompt is named, want --prompt FILE, --coord ADDRESS or --state DIR")
	case len(sources) > 1:
		return cmd.Usagef("found %s and %s, want one of them", sources[0], sources[1])
	case f.best && cmd.Changed("step"):
		return cmd.Usagef("found --best and --step %d, want one of them", f.step)
	case f.prompt != "" && (f.job != "" || f.best || cmd.Changed("step")):
		return cmd.Usagef("--job, --step and --best choose among a coordinator's prompts, " +
			"want --coord or --state with them")
	case cmd.Changed("coord"):
		return f.Coordinator.Check(cmd)
	}
	return nil
}

// read reads the prompt, the name of the model that it belongs to and what is known of its
// training.
func (f *exportFlags) read(
	ctx context.Context, std cli.IO,
) (p checkpoint.Prompt, baseModel string, about []checkpoint.Fact, err error) {
	if f.prompt != "" {
		p, err = checkpoint.ReadPrompt(f.prompt)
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

// writePrompt writes prompt.safetensors under the name of --out.
func (f *exportFlags) writePrompt(p checkpoint.Prompt) error {
	info, err := os.Stat(f.out)
	switch {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return fmt.Errorf("export to %s: %w", f.out, err)
	case info.IsDir():
		return fmt.Errorf("export to %s: found a directory, want the name of a file", f.out)
	case !f.force:
		return fmt.Errorf("export to %s: it exists, want a new file, or --force", f.out)
	}
	return checkpoint.WritePrompt(f.out, p)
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
