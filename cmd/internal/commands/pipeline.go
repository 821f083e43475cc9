package commands

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/hub"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
)

// pipelineFlags configures the pipeline of an inference command.
type pipelineFlags struct {
	model     string
	tokenizer string
	adapter   string
	device    flags.Device
	options   model.Options
	maxSource int
	maxTarget int

	namesToy bool // namesToy is set if model is empty because the user has named the embedded one.

	hasAdapters bool // hasAdapters is set if the command applies adapters other than f.adapter.

	lengths *cli.Command // lengths is the command passed to bindLengths, if any.

	defaults pipeline.Lengths    // defaults is zero until useDefaults sets it.
	fitted   tokenizer.Tokenizer // fitted, if set, is the base model's tokenizer as training uses it.
}

func (f *pipelineFlags) bind(cmd *cli.Command) {
	f.bindModel(cmd)
	cmd.Group("Model").String(&f.adapter, "adapter",
		"load `RUN`: a run directory, an adapter's file or directory, or a Hugging Face Hub name", flags.CheckRun)
}

// bindModel is bind without --adapter.
func (f *pipelineFlags) bindModel(cmd *cli.Command) {
	g := cmd.Group("Model")
	g.String(&f.model, "model", "load "+flags.ModelUsage, flags.CheckModel).
		DefaultText("the adapter's base model, or the embedded tiny T5")
	flags.BindTokenizer(g, &f.tokenizer).DefaultText("the model's")
	f.device.Bind(cmd.Group("Engine"))
}

// check validates the parsed flags and resolves RUN, which runArgs holds unless it is empty.
// Download progress goes to stderr.
func (f *pipelineFlags) check(ctx context.Context, cmd *cli.Command, runArgs []string, stderr io.Writer) (err error) {
	f.options, err = f.device.Options()
	if err != nil {
		return err
	}

	f.adapter, err = flags.RunArg(cmd, runArgs, f.adapter)
	if err != nil || f.adapter == "" {
		return err
	}

	f.adapter, err = flags.FindRun(ctx, f.adapter, stderr)
	if err != nil {
		return err
	}
	return f.defaultModel(f.adapter)
}

// takeModelAsRun makes a fine-tuned or merged model in --model the command's RUN, if there is no other,
// because it records the format of its inputs. --source-prefix replaces that record.
func (f *pipelineFlags) takeModelAsRun(ctx context.Context, cmd *cli.Command, stderr io.Writer) error {
	if f.adapter != "" || cmd.Changed("source-prefix") {
		return nil
	}
	logger := cli.DefaultLog().Logger(stderr)
	dir, err := flags.FindModel(ctx, f.model, logger, stderr)
	if dir == "" || !adapter.IsTrainedModel(dir) {
		return err
	}
	if err := model.CheckNoAdapter(dir); err != nil {
		return err
	}

	logger.Info("using the task that the model was trained on, unless --source-prefix is set", "model", f.model)
	f.adapter = dir
	return nil
}

// defaultModel selects the adapter's base model unless a model is already chosen.
func (f *pipelineFlags) defaultModel(path string) error {
	if f.model != "" || path == "" {
		return nil
	}
	saved, err := adapter.Read(path)
	f.model = hub.NameOf(saved.BaseModel())
	if _, missing := os.Stat(f.model); filepath.IsAbs(f.model) && errors.Is(missing, fs.ErrNotExist) {
		return fault.Permanent(fmt.Errorf("%s was trained on the model in %s, which no longer exists; pass its "+
			"new path as --model", path, f.model))
	}
	return err
}

// findModel replaces the name of the model with its directory. It returns that, or the name of the
// embedded model if the user has chosen it, so that no default takes its place.
func (f *pipelineFlags) findModel(ctx context.Context, logger *slog.Logger, stderr io.Writer) (_ string, err error) {
	f.namesToy = f.namesToy || f.model == tiny.Name
	f.model, err = flags.FindModel(ctx, f.model, logger, stderr)
	if f.namesToy {
		return tiny.Name, err
	}
	if err == nil && f.adapter == "" && !f.hasAdapters {
		err = model.CheckNoAdapter(f.model)
	}
	return f.model, err
}

// bindLengths adds the length limits of the commands that generate text.
func (f *pipelineFlags) bindLengths(cmd *cli.Command) {
	f.lengths = cmd
	g := cmd.Group("Lengths")
	g.Int(&f.maxSource, "max-source-length", "truncate sources to `N` tokens, including </s>; 0 disables truncation",
		cli.AtLeast(0)).DefaultText("the adapter's, or as in dpt train")
	g.Int(&f.maxTarget, "max-target-length", "generate at most `N` tokens", cli.AtLeast(1)).
		DefaultText("the adapter's, or as in dpt train")
}

// open completes cfg from the flags and opens the pipeline. Download progress goes to stderr.
func (f *pipelineFlags) open(ctx context.Context, cfg pipeline.Config, stderr io.Writer) (*pipeline.Pipeline, error) {
	var err error
	cfg.Logger = cli.DefaultLog().Logger(stderr)
	cfg.Model, err = f.findModel(ctx, cfg.Logger, stderr)
	if err != nil {
		return nil, err
	}

	cfg.Tokenizer = f.fitted
	if f.tokenizer != "" && f.fitted == nil {
		cfg.Tokenizer, err = flags.OpenTokenizer(f.tokenizer, f.model)
		if err != nil {
			return nil, err
		}
	}

	cfg.Adapter = f.adapter
	cfg.Options = f.options
	cfg.MaxSourceLength = cmp.Or(f.maxSource, pipeline.NoTruncation)
	cfg.MaxTargetLength = cmp.Or(f.maxTarget, pipeline.DefaultMaxTargetLength)
	if f.lengths == nil { // The command generates no text, and truncates only on request.
		return pipeline.Open(ctx, cfg)
	}

	if !f.lengths.Changed("max-source-length") {
		cfg.MaxSourceLength = 0
	}
	cfg.MaxTargetLength = f.maxTarget
	cfg.Defaults = f.defaults
	if cfg.Defaults == (pipeline.Lengths{}) {
		cfg.Defaults = f.textDefaults(ctx)
	}

	pipe, err := pipeline.Open(ctx, cfg)
	if errors.Is(err, pipeline.ErrMinLength) {
		return nil, f.lengths.Usagef("%s", flags.NameInError(err))
	}
	return pipe, err
}
