package modelcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/tiny"
)

type exportFlags struct {
	adapter   string
	out       string
	model     string
	baseModel string
	force     bool
}

// Export returns the "dpt export" command.
func Export() *cli.Command {
	var f exportFlags
	cmd := cli.NewCommand("dpt export", "--adapter FILE --out DIR",
		"Export an adapter in the format of Hugging Face PEFT.")
	cmd.Short = "Export an adapter to PEFT"
	cmd.Notes = "A non-empty --out requires --force, which overwrites the adapter's files and keeps all others."
	cmd.Examples = []cli.Example{{
		Command: "dpt export --adapter runs/r1/final.safetensors --out final --base-model google-t5/t5-large",
	}}
	g := cmd.Group("Export")
	g.String(&f.adapter, "adapter", "read the adapter from `FILE` or from a PEFT directory", models.CheckAdapter).
		FormerName("prompt").Required()
	g.String(&f.out, "out", "write to `DIR`", cli.NotEmpty).Required()
	g.String(&f.model, "model", "check the adapter against, and read the layer counts from, "+models.Usage,
		models.Check)
	g.String(&f.baseModel, "base-model", "record `NAME` as the base model in the adapter config",
		cli.NotEmpty).DefaultText("--model")
	g.Bool(&f.force, "force", "overwrite existing files")
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		p, err := adapter.Read(f.adapter)
		if err != nil {
			return err
		}
		if p.Prefix != nil {
			return fmt.Errorf("PEFT cannot express the per-layer prompts of %s; use the Transformers code in the "+
				"model card of the run's adapter directory, or train with --prompt-layers input", f.adapter)
		}
		if f.model, err = models.Find(ctx, f.model, cli.DefaultLog().Logger(std.Err), std.Err); err != nil {
			return err
		}
		name := cmp.Or(f.baseModel, hub.NameOf(f.model))
		base, err := describeBase(f.model, p, cli.DefaultLog().Logger(std.Err))
		if err != nil {
			return err
		}
		return f.writeDir(func(dir string) error { return adapter.ExportPEFT(dir, p, name, base) })
	}
	return cmd
}

// describeBase describes the model in dir and checks that p fits it. Without one, it assumes a T5
// of the adapter's width, whose other sizes PEFT infers when loading.
func describeBase(dir string, p adapter.File, logger *slog.Logger) (adapter.Base, error) {
	open := tiny.Open
	if dir != "" {
		open = func() (*checkpoint.Model, error) { return checkpoint.OpenModel(dir) }
	}
	m, err := open()
	if err != nil {
		return adapter.Base{}, err
	}
	defer m.Close()
	arch, err := model.ParseArchitecture(m.File)
	if err != nil {
		return adapter.Base{}, fmt.Errorf("model %s: %w", dir, err)
	}
	base := arch.Info().Base
	if dir == "" {
		base.Dim, base.Layers, base.Heads = p.Dim, 0, 0
		return base, nil
	}
	digest, err := model.Digest(m)
	if err != nil {
		return base, err
	}
	base = model.Describe(arch, m).Base
	if err := p.Check(adapter.Model{Base: base, Name: hub.NameOf(dir), Digest: digest}, logger); err != nil {
		return base, fmt.Errorf("the adapter does not fit --model: %w", err)
	}
	return base, nil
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
