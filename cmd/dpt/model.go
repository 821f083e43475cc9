package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/tiny"
)

// modelTree are dpt model's own commands.
func modelTree() *cli.Tree {
	return &cli.Tree{
		Name:  "dpt model",
		About: "Frozen models by their names on the Hugging Face hub, and as directories.",
		Commands: []cli.Subcommand{
			{Name: "get", Short: "bring a model, or its newest revision, from the hub", Run: runModelGet},
			{Name: "list", Short: "the hub's models that are on this machine", Run: runModelList},
			{Name: "export", Short: "write a model as a directory for Transformers", Run: runModelExport},
		},
		Examples: []cli.Example{
			{Command: "dpt model get google-t5/t5-large"},
			{Command: "dpt model export --out ./tiny-t5"},
		},
		Engines: model.Engines(),
	}
}

// runModelGet brings a model from a hub and prints its directory.
func runModelGet(ctx context.Context, args []string, std cli.IO) error {
	log := cli.DefaultLog()
	cmd := cli.NewCommand("dpt model get", "NAME[@REVISION]",
		"Brings a model from the Hugging Face hub into its cache, or the files that have changed, and prints the "+
			"directory. A transfer that breaks off goes on where it was. HF_HOME, HF_ENDPOINT, HF_TOKEN, "+
			"HF_HUB_OFFLINE and HTTPS_PROXY count as they do for Python's huggingface_hub.")
	cmd.Examples = []cli.Example{{Command: "dpt model get google-t5/t5-large"}}
	cmd.MaxArgs = 1
	log.Bind(cmd.Group("Logging"))
	if err := cmd.Parse(args); err != nil {
		return err
	}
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

// runModelList prints a line for each model in the hub's cache.
func runModelList(_ context.Context, args []string, std cli.IO) error {
	cmd := cli.NewCommand("dpt model list", "",
		"Prints a line for each model of the Hugging Face hub on this machine, with tabs between its name and "+
			"commit, the size of its files here, and their directory.")
	cmd.Examples = []cli.Example{{Command: "dpt model list"}}
	if err := cmd.Parse(args); err != nil {
		return err
	}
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

// runModelExport writes a model as a directory.
func runModelExport(ctx context.Context, args []string, std cli.IO) error {
	var name, out string
	cmd := cli.NewCommand("dpt model export", "--out DIR [--model MODEL]",
		"Writes a model and its tokenizer as a directory that Transformers loads: the embedded tiny T5, so that "+
			"prompts for it can be used from Python, or a copy of another.")
	cmd.Examples = []cli.Example{{Command: "dpt model export --out ./tiny-t5"}}
	g := cmd.Group("Model")
	g.String(&out, "out", "`DIR` to write, which must be new or empty", cli.NotEmpty).Required()
	g.String(&name, "model", models.Usage, models.Check).DefaultText("the embedded tiny T5")
	if err := cmd.Parse(args); err != nil {
		return err
	}
	dir, err := models.Find(ctx, name, cli.DefaultLog().Logger(std.Err), std.Err)
	if err != nil {
		return err
	}
	from := tiny.FS()
	if dir != "" {
		from = os.DirFS(dir)
	}
	if err := copyModel(from, out); err != nil {
		return fmt.Errorf("export model %s to %s: %w", tiny.NameOf(name), out, err)
	}
	return nil
}

// copyModel copies a model and its tokenizer into a directory, whole or not at all.
func copyModel(from fs.FS, to string) (err error) {
	weights, others, err := checkpoint.ModelFiles(from)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(filepath.Clean(to)), 0o777); err != nil {
		return err
	}
	aside, err := os.MkdirTemp(filepath.Dir(filepath.Clean(to)), ".export-*")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(aside)) }()
	made := filepath.Join(aside, "model") // a temporary directory itself has narrow permissions
	for _, name := range append(append(others, tokenizer.Files()...), weights...) {
		if err := copyFile(from, name, filepath.Join(made, filepath.FromSlash(name))); err != nil &&
			!errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	// Only an empty directory can be removed.
	if err := os.Remove(to); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return os.Rename(made, to)
}

func copyFile(from fs.FS, name, to string) error {
	r, err := from.Open(name)
	if err != nil {
		return err
	}
	defer r.Close()
	if err := os.MkdirAll(filepath.Dir(to), 0o777); err != nil {
		return err
	}
	w, err := os.Create(to)
	if err != nil {
		return err
	}
	_, err = io.Copy(w, r)
	return errors.Join(err, w.Close())
}
