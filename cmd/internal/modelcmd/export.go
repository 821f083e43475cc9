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
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/sentence"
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
		"Export an adapter for a standard Python loader. A classifier with a linear head becomes a complete "+
			"sentence-transformers model, with any LoRA merged. Any other adapter is written for Hugging Face PEFT.")
	cmd.Short = "Export an adapter to PEFT or sentence-transformers"
	cmd.Notes = "No standard loader can run a prompt together with a linear head; train with --method head or " +
		"lora instead. A non-empty --out requires --force, which overwrites the exported files and keeps all others."
	cmd.Examples = []cli.Example{{
		Command: "dpt export --adapter runs/r1/final.safetensors --out final --base-model google-t5/t5-large",
	}, {
		Command: "dpt export --adapter runs/classifier --out classifier",
	}}
	g := cmd.Group("Export")
	g.String(&f.adapter, "adapter", "read the adapter from `FILE`, a run directory or a PEFT directory",
		func(path string) error { return models.CheckAdapter(models.LocalRun(path)) }).FormerName("prompt").Required()
	g.String(&f.out, "out", "write to `DIR`", cli.NotEmpty).Required()
	g.String(&f.model, "model", "check the adapter against, and read the base model from, "+models.Usage,
		models.Check).DefaultText("the one that a classifier records")
	g.String(&f.baseModel, "base-model", "record `NAME` as the base model in the adapter config",
		cli.NotEmpty).DefaultText("--model")
	g.Bool(&f.force, "force", "overwrite existing files")
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		path := models.LocalRun(f.adapter)
		p, err := adapter.Read(path)
		if err != nil {
			return err
		}
		if p.Head != nil && f.model == "" {
			f.model = hub.NameOf(p.Metadata["base_model"])
		}
		if p.DecoderOnly() && f.model == "" { // describeBase would assume a T5.
			if f.model, err = adapter.BaseModel(path); err != nil || f.model == "" {
				return cmp.Or(err, fmt.Errorf("adapter %s does not name its model; pass it with --model", f.adapter))
			}
		}
		if p.Prefix != nil && p.Head == nil {
			return fmt.Errorf("PEFT cannot express the per-layer prompts of %s; use the Transformers code in the "+
				"model card of the run's adapter directory, or train with --prompt-layers input", f.adapter)
		}
		if f.model, err = models.Find(ctx, f.model, cli.DefaultLog().Logger(std.Err), std.Err); err != nil {
			return err
		}
		if p.Head != nil && p.Mergeable() {
			return f.exportClassifier(p)
		}
		if p.Head != nil {
			fmt.Fprintln(std.Err, "Warning: no standard loader can run a prompt with a linear head, so only its "+
				"tensors and model card are written. Use dpt predict or dpt serve, "+
				"or train with --method head or lora.")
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

// exportClassifier writes a model of sentence-transformers.
func (f *exportFlags) exportClassifier(p adapter.File) error {
	if f.baseModel != "" {
		return errors.New("--base-model does not apply to a classifier, which includes its base model")
	}
	m, files, err := openModel(f.model)
	if err != nil {
		return err
	}
	defer m.Close()
	arch, err := model.Inspect(m)
	if err != nil {
		return fmt.Errorf("model %s: %w", m.Name(), err)
	}
	digest, err := model.Digest(m)
	if err != nil {
		return err
	}
	if p.Metadata["model_digest"] != fmt.Sprintf("%x", digest) {
		return fmt.Errorf("adapter %s was trained on another model than %s; pass its model with --model",
			f.adapter, hub.NameOf(m.Name()))
	}
	return f.writeDir(func(dir string) error { return sentence.Export(dir, p, arch, m, files) })
}

// openModel opens the model in dir, or the embedded one if dir is empty.
func openModel(dir string) (*checkpoint.Model, fs.FS, error) {
	if dir == "" {
		m, err := tiny.Open()
		return m, tiny.FS(), err
	}
	m, err := checkpoint.OpenModel(dir)
	return m, fsutil.DirFS(dir), err
}

// describeBase describes the model in dir and checks that p fits it. Without one, it assumes a T5
// of the adapter's width, whose other sizes PEFT infers when loading.
func describeBase(dir string, p adapter.File, logger *slog.Logger) (adapter.Base, error) {
	m, _, err := openModel(dir)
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
