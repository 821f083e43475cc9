package infercmd

import (
	"cmp"
	"context"
	"io"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/device"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/internal/modelref"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/pipeline"
)

// pipelineFlags configures the pipeline of an inference command.
type pipelineFlags struct {
	model     string
	tokenizer string
	prompt    string
	device    device.Flags
	options   model.Options
	maxSource int
	maxTarget int
}

func (f *pipelineFlags) bind(cmd *cli.Command) {
	f.bindModel(cmd)
	cmd.Group("Model").String(&f.prompt, "prompt",
		"load the soft prompt from `PATH`: a prompt.safetensors file or a PEFT adapter", models.CheckPrompt)
}

// bindModel is bind without --prompt.
func (f *pipelineFlags) bindModel(cmd *cli.Command) {
	g := cmd.Group("Model")
	g.String(&f.model, "model", "load "+models.Usage, models.Check).DefaultText("the embedded tiny T5")
	models.BindTokenizer(g, &f.tokenizer).DefaultText("the model's")
	f.device.Bind(cmd.Group("Engine"))
}

// check validates the parsed flags.
func (f *pipelineFlags) check(cmd *cli.Command) (err error) {
	f.options, err = f.device.Options(cmd)
	return err
}

// bindLengths adds the length limits of the commands that generate text.
func (f *pipelineFlags) bindLengths(cmd *cli.Command) {
	f.maxSource, f.maxTarget = pipeline.DefaultMaxSourceLength, pipeline.DefaultMaxTargetLength
	g := cmd.Group("Lengths")
	g.Int(&f.maxSource, "max-source-length", "truncate sources to `N` tokens, including </s>; 0 disables truncation",
		cli.AtLeast(0))
	g.Int(&f.maxTarget, "max-target-length", "generate at most `N` tokens", cli.AtLeast(1))
}

// open completes cfg from the flags and opens the pipeline. Download progress goes to stderr.
func (f *pipelineFlags) open(ctx context.Context, cfg pipeline.Config, stderr io.Writer) (*pipeline.Pipeline, error) {
	var err error
	cfg.Logger = cli.DefaultLog().Logger(stderr)
	if f.model, err = models.Find(ctx, f.model, cfg.Logger, stderr); err != nil {
		return nil, err
	}
	if f.tokenizer != "" {
		if cfg.Tokenizer, err = models.OpenTokenizer(f.tokenizer, f.model); err != nil {
			return nil, err
		}
	}
	cfg.Model, cfg.Prompt, cfg.Options = f.model, f.prompt, f.options
	cfg.MaxSourceLength, cfg.MaxTargetLength = cmp.Or(f.maxSource, pipeline.NoTruncation), f.maxTarget
	return modelref.OpenPipeline(ctx, cfg)
}
