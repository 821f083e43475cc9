package commands

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/export"
	"github.com/dptune/dpt/model/hub"
)

type exportOptions struct{ export.Request }

// exportCommand returns the "dpt export" command.
func exportCommand() *cli.Command {
	var f exportOptions
	cmd := cli.NewCommand("dpt export", "RUN [--format adapter|peft|merged|gguf] [--out PATH]",
		"Export the adapter of RUN, which is a run directory or an adapter, and print the path of the result.")
	cmd.Short = "Export for PEFT, Transformers, llama.cpp or Ollama"
	cmd.Notes = "merged and gguf are complete float32 models with the tokenizer and any LoRA merged into the " +
		"weights. With merged, a linear head without a prompt becomes a sentence-transformers model, unless " +
		"it was trained on long texts. gguf needs a decoder-only model, and also writes NAME.Modelfile for Ollama. " +
		"Prompts cannot be merged. adapter writes a directory like that of a run, which includes a module for " +
		"Transformers unless the model is decoder-only. peft is the same, but fails if PEFT cannot run the adapter. " +
		"To share the result, upload it with: hf upload OWNER/NAME PATH"
	cmd.Examples = []cli.Example{
		{Command: "dpt export runs/support --out support-model"},
		{Command: "dpt export runs/chat --format gguf --out chat.gguf"},
	}
	cmd.MaxArgs = 1
	g := cmd.Group("Export")
	g.String(&f.Source, "adapter", "export `RUN`, like the first argument", flags.CheckRun)
	g.Choice(&f.Format, "format", "write an adapter for from_pretrained, one for PEFT, a Transformers directory, "+
		"or a file for llama.cpp and Ollama",
		export.FormatAdapter, export.FormatPEFT, export.FormatMerged, export.FormatGGUF).
		DefaultText("gguf for FILE.gguf, merged for a head on short texts, otherwise peft or adapter")
	g.String(&f.Out, "out", "write to `PATH`", cli.NotEmpty).DefaultText("NAME-FORMAT or NAME.gguf, named after RUN")
	g.String(&f.Model, "model", "check the adapter against, and read the base model from, "+flags.ModelUsage,
		flags.CheckModel).DefaultText("the adapter's base model")
	g.String(&f.BaseModel, "base-model", "record `NAME` as the adapter's base model; required if that is a local "+
		"directory", cli.NotEmpty).DefaultText("--model")
	g.Bool(&f.Force, "force", "replace an earlier export, or add to a directory that has other files")
	cmd.Hint("merge", "use --format merged")

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		var err error
		f.Source, err = flags.RunArg(cmd, cmd.Args(), f.Source)
		if err != nil {
			return err
		}
		if f.Source == "" {
			return cmd.Usagef("RUN is missing; pass the output directory of dpt train")
		}

		if err := f.run(ctx, cmd, std.Err); err != nil {
			return err
		}
		_, err = fmt.Fprintln(std.Out, f.Out)
		return err
	}

	return cmd
}

func (f *exportOptions) run(ctx context.Context, cmd *cli.Command, stderr io.Writer) (err error) {
	f.Path, err = flags.FindRun(ctx, f.Source, stderr)
	if err != nil {
		return err
	}
	f.Adapter, err = adapter.Read(f.Path)
	if err != nil {
		return err
	}
	f.Logger = cli.DefaultLog().Logger(stderr)
	if err := measureSources(f.Path, f.Adapter); err != nil {
		f.Logger.Info("cannot measure the texts that the run was trained on", "reason", err)
	}
	if err := f.resolve(cmd); err != nil {
		return err
	}

	f.Adapter.WarnIfUntrained(f.Logger, f.Path)
	f.Model, err = flags.FindModel(ctx, f.Model, f.Logger, stderr)
	if err != nil {
		return err
	}
	digest := f.Adapter.Metadata["model_digest"]
	f.Model = hub.AsTrained(f.Model, digest, f.Logger)

	if !f.Merges() {
		if f.Model == "" && !export.NeedsModel(f.Adapter) {
			f.Model = hub.AsTrained(findOptionalModel(ctx, f.Adapter, f.Logger, stderr), digest, f.Logger)
		}
		f.Facts = runFacts(f.Path, f.Adapter, f.Logger)
	}
	if _, err := os.Stat(f.Out); err != nil && f.Format == export.FormatGGUF { // Write checks a path that exists.
		if err := cli.NewFile(f.Out); err != nil {
			return fmt.Errorf("--out %s: %w", f.Out, err)
		}
	}
	return flags.NameInError(f.Write())
}

// measureSources adds adapter.LongSourcesKey to the adapter at path, if it lacks that and is in a run's
// directory.
func measureSources(path string, saved adapter.File) error {
	if _, known := saved.LongSources(); known || !saved.Mergeable() {
		return nil
	}
	dir := runDirOf(path)
	r, _ := run.Open(dir) // An adapter need not be in a run's directory.
	if r == nil || r.Settings == nil {
		return nil
	}

	tok, err := tokenizer.Open(filepath.Join(dir, adapter.PEFTDirName))
	if err != nil {
		return err
	}
	long, err := job.HasLongSources(*r.Settings, r.Spec, tok)
	if err != nil {
		return err
	}
	saved.Metadata[adapter.LongSourcesKey] = strconv.FormatBool(long)
	return nil
}

// findOptionalModel returns the directory of an adapter's base model, or "" if it is unavailable. Only
// the module needs it, so a run that was copied from another machine can still be exported for PEFT.
func findOptionalModel(ctx context.Context, saved adapter.File, logger *slog.Logger, progress io.Writer) string {
	dir, err := flags.FindModel(ctx, hub.NameOf(saved.BaseModel()), logger, progress)
	if err == nil && dir != "" {
		err = cli.ExistingDir(dir)
	}
	if err != nil {
		logger.Warn("the base model is unavailable, so only PEFT can load the export; pass --model to add the "+
			"module for Transformers", "reason", err)
		return ""
	}
	return dir
}

// runFacts returns the scores and baselines of the adapter at path, if it is the result of a run.
func runFacts(path string, saved adapter.File, logger *slog.Logger) []adapter.Fact {
	if filepath.Base(path) != adapter.FileName {
		return nil
	}
	step, _ := strconv.ParseInt(saved.Metadata["step"], 10, 64)
	facts, err := outputs.ReadFacts(filepath.Dir(path), ids.Step(step))
	if err != nil {
		logger.Warn("cannot read the run's scores, so the model card omits them", "reason", err)
	}
	return facts
}

// resolve applies the defaults for the adapter, and checks that the format can hold it.
func (f *exportOptions) resolve(cmd *cli.Command) (err error) {
	saved := f.Adapter
	f.Name = flags.RunName(f.Source)
	if f.Format == "" {
		f.Format, err = f.DefaultFormat()
		if err != nil {
			return flags.NameInError(err)
		}
	}

	ext := strings.ToLower(filepath.Ext(f.Out))
	if slices.Contains([]string{".onnx", ".pt", ".pth", ".bin", ".safetensors", ".zip"}, ext) {
		return cmd.Usagef("--out %s: there is no export to a %s file; pass the name of a directory, or FILE.gguf",
			f.Out, ext)
	}
	if err := f.CheckFormat(); err != nil {
		return flags.NameInError(err)
	}
	if f.Merges() && f.BaseModel != "" {
		return cmd.Usagef("--base-model does not apply to the format %s, which includes its base model", f.Format)
	}

	if f.Out == "" {
		f.Out = f.Name + "-" + f.Format
		if f.Format == export.FormatGGUF {
			f.Out = f.Name + ".gguf"
		}
	}

	// In the other cases, the export can assume a T5.
	if f.Model == "" && (f.Merges() || export.NeedsModel(saved) || saved.DecoderOnly()) {
		f.Model = hub.NameOf(saved.BaseModel())
		if f.Model == "" && saved.DecoderOnly() {
			return fmt.Errorf("adapter %s does not name its model; pass it with --model", f.Source)
		}
	}

	return nil
}
