package modelcmd

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
)

// Push returns the "dpt push" command.
func Push() *cli.Command {
	message, private := "", false
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt push", "DIR OWNER/NAME[@BRANCH]",
		"Uploads an adapter, with its model card, to the Hugging Face hub as one commit, and prints its address. DIR "+
			"is a run's directory, of which it takes the best prompt so far, or that of an adapter or a model. The "+
			"repository is made if there is none.")
	cmd.Short = "Upload an adapter to the Hugging Face Hub"
	cmd.MaxArgs = 2
	cmd.Notes = "HF_TOKEN must be a token that may write, or a login of huggingface_hub be there; HF_ENDPOINT names " +
		"another hub."
	cmd.Examples = []cli.Example{{Command: "dpt push runs/cb me/t5-base-cb-dpt --private"}}
	g := cmd.Group("Repository")
	g.Bool(&private, "private", "make a new repository private")
	g.String(&message, "message", "`TEXT` of the commit", cli.NotEmpty).DefaultText("Upload DIR with dpt")
	log.Bind(cmd.Group("Logging"))
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if len(cmd.Args()) != 2 {
			return cmd.Usagef("found %d arguments, want a directory and the name of a repository", len(cmd.Args()))
		}
		dir, err := adapterIn(cmd.Args()[0])
		if err != nil {
			return err
		}
		if message == "" {
			message = "Upload " + filepath.Base(filepath.Clean(cmd.Args()[0])) + " with dpt"
		}
		at, err := models.Push(ctx, cmd.Args()[1], dir, message, private, log.Logger(std.Err), std.Err)
		if err != nil {
			return err
		}
		_, err = fmt.Fprintln(std.Out, at)
		return err
	}
	return cmd
}

// adapterIn is the directory to upload: dir itself, or what a run has left there.
func adapterIn(dir string) (string, error) {
	for _, at := range []struct{ dir, file string }{
		{dir, "adapter_config.json"},
		{dir, "config.json"},
		{filepath.Join(dir, "adapter"), "adapter_config.json"},
		{filepath.Join(dir, "model"), "config.json"},
	} {
		_, err := os.Stat(filepath.Join(at.dir, at.file))
		if err == nil {
			return at.dir, nil
		} else if !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return "", fmt.Errorf("%s: found no adapter and no model, want a run's directory, or one with "+
		"adapter_config.json or config.json; dpt export makes one", dir)
}
