package modelcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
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
	g.String(&f.model, "model", "read the layer and head counts from "+models.Usage,
		models.Check)
	g.String(&f.baseModel, "base-model", "record `NAME` as the base model in the adapter config",
		cli.NotEmpty).DefaultText("--model")
	g.Bool(&f.force, "force", "overwrite existing files")
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		p, err := adapter.Read(f.adapter)
		if err != nil {
			return err
		}
		if f.model, err = models.Find(ctx, f.model, cli.DefaultLog().Logger(std.Err), std.Err); err != nil {
			return err
		}
		name := cmp.Or(f.baseModel, hub.NameOf(f.model))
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
		return f.writeDir(func(dir string) error { return adapter.ExportPEFT(dir, p, name, config) })
	}
	return cmd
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
