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
	"github.com/dptune/dpt/model/adapter"
)

// Push returns the "dpt push" command.
func Push() *cli.Command {
	message := ""
	private := false
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt push", "RUN OWNER/NAME[@BRANCH]",
		"Upload an adapter and its model card to the Hugging Face Hub as one commit, and print the commit URL. RUN "+
			"is an adapter, a model, or a run directory, whose best adapter is used. The repository is "+
			"created if needed.")
	cmd.Short = "Upload an adapter to the Hugging Face Hub"
	cmd.MaxArgs = 2
	cmd.Notes = "Set HF_TOKEN to a token with write access, or log in with huggingface_hub. Set HF_ENDPOINT to use " +
		"a different hub."
	cmd.Examples = []cli.Example{{Command: "dpt push runs/cb me/t5-base-cb-dpt --private"}}
	g := cmd.Group("Repository")
	g.Bool(&private, "private", "make a new repository private")
	g.String(&message, "message", "use `TEXT` as the commit message", cli.NotEmpty).DefaultText("Upload RUN with dpt")
	log.Bind(cmd.Group("Logging"))

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if len(cmd.Args()) != 2 {
			return cmd.Usagef("pass a run directory and a repository, as in dpt push runs/cb OWNER/NAME")
		}

		dir, err := adapterIn(cmd.Args()[0])
		if err != nil {
			return err
		}
		if err := checkBaseModel(dir); err != nil {
			return err
		}
		if message == "" {
			message = "Upload " + filepath.Base(filepath.Clean(cmd.Args()[0])) + " with dpt"
		}

		commitURL, err := models.Push(ctx, cmd.Args()[1], dir, message, private, log.Logger(std.Err), std.Err)
		if err != nil {
			return err
		}

		_, err = fmt.Fprintln(std.Out, commitURL)
		return err
	}

	return cmd
}

// checkBaseModel rejects an adapter whose base model is a local directory. Nobody else could load
// it, and its files would disclose the path.
func checkBaseModel(dir string) error {
	if !adapter.IsPEFT(dir) {
		return nil
	}
	saved, err := adapter.Read(dir)
	if err != nil || saved.FineTuned {
		return err
	}

	if name := saved.BaseModel(); adapter.IsLocalModel(name) {
		return fmt.Errorf("the adapter's base model is the local directory %s; record its name on the hub with "+
			"dpt export %s --format adapter --base-model OWNER/NAME, and push the result", name, dir)
	}
	return nil
}

// adapterIn returns the directory to upload: dir itself, or the adapter or model inside a run
// directory.
func adapterIn(dir string) (string, error) {
	for _, candidate := range []struct{ dir, file string }{
		{dir, "adapter_config.json"},
		{dir, "config.json"},
		{filepath.Join(dir, "adapter"), "adapter_config.json"},
		{filepath.Join(dir, "adapter"), "adapter_model.safetensors"}, // Before 0.4.0, a head had no config.
		{filepath.Join(dir, "model"), "config.json"},
	} {
		_, err := os.Stat(filepath.Join(candidate.dir, candidate.file))
		if err == nil {
			return candidate.dir, nil
		}
		if !errors.Is(err, fs.ErrNotExist) {
			return "", err
		}
	}
	return "", fmt.Errorf("%s: found no adapter and no model; pass a run directory, or create an adapter "+
		"with dpt export", dir)
}
