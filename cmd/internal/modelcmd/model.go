package modelcmd

import (
	"context"
	"fmt"
	"os"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/tiny"
)

// New returns the "dpt model" command.
func New() *cli.Command {
	cmd := cli.NewParent("dpt model",
		"Frozen models by their names on the Hugging Face hub, and as directories.")
	cmd.Short = "Download, list and export base models"
	cmd.Examples = []cli.Example{
		{Command: "dpt model get google-t5/t5-large"},
		{Command: "dpt model export --out ./tiny-t5"},
	}
	cmd.Add("Commands", getCommand(), listCommand(), exportCommand())
	return cmd
}

func getCommand() *cli.Command {
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt model get", "NAME[@REVISION]",
		"Brings a model from the Hugging Face hub into its cache, or the files that have changed, and prints the "+
			"directory. A transfer that breaks off goes on where it was. HF_HOME, HF_ENDPOINT, HF_TOKEN, "+
			"HF_HUB_OFFLINE and HTTPS_PROXY count as they do for Python's huggingface_hub.")
	cmd.Short = "Download a model from the Hugging Face Hub"
	cmd.Examples = []cli.Example{{Command: "dpt model get google-t5/t5-large"}}
	cmd.MaxArgs = 1
	log.Bind(cmd.Group("Logging"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if len(cmd.Args()) == 0 {
			return cmd.Usagef("no model given, want a name such as google-t5/t5-large")
		}
		if _, err := hub.Parse(hub.Models, cmd.Args()[0]); err != nil {
			return cmd.Usagef("%s", err)
		}
		dir, err := models.Get(ctx, cmd.Args()[0], true, log.Logger(std.Err), std.Err)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(std.Out, dir)
		return err
	}
	return cmd
}

func listCommand() *cli.Command {
	cmd := cli.NewCommand("dpt model list", "",
		"Prints a line for each model of the Hugging Face hub on this machine, with tabs between its name and "+
			"commit, the size of its files here, and their directory.")
	cmd.Short = "List cached models"
	cmd.Examples = []cli.Example{{Command: "dpt model list"}}
	cmd.Run = func(_ context.Context, std cli.IO) error {
		client, err := hub.FromEnvironment(cli.DefaultLog().Logger(std.Err))
		if err != nil {
			return err
		}
		list, err := client.List(hub.Models)
		if err != nil {
			return err
		}
		for _, s := range list {
			if _, err := fmt.Fprintf(std.Out, "%s\t%s\t%s\n", s.Repo, format.Bytes(s.Size), s.Dir); err != nil {
				return err
			}
		}
		return nil
	}
	return cmd
}

func exportCommand() *cli.Command {
	var name, out string
	cmd := cli.NewCommand("dpt model export", "--out DIR [--model MODEL]",
		"Writes a model and its tokenizer as a directory that Transformers loads: the embedded tiny T5, so that "+
			"prompts for it can be used from Python, or a copy of another.")
	cmd.Short = "Export a model for Transformers"
	cmd.Examples = []cli.Example{{Command: "dpt model export --out ./tiny-t5"}}
	g := cmd.Group("Model")
	g.String(&out, "out", "`DIR` to write, which must be new or empty", cli.NotEmpty).Required()
	g.String(&name, "model", models.Usage, models.Check).DefaultText("the embedded tiny T5")
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		dir, err := models.Find(ctx, name, cli.DefaultLog().Logger(std.Err), std.Err)
		if err != nil {
			return err
		}
		from := tiny.FS()
		if dir != "" {
			from = os.DirFS(dir)
		}
		if err := checkpoint.CopyModel(out, from, tokenizer.Files()...); err != nil {
			return fmt.Errorf("export model %s to %s: %w", tiny.NameOf(name), out, err)
		}
		return nil
	}
	return cmd
}
