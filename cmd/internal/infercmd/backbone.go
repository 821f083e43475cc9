package infercmd

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/device"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/modelref"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
)

// backboneFlags are the flags for the model that a command runs, the engine and the prompt.
type backboneFlags struct {
	model     string
	tokenizer string
	prompt    string
	device    device.Flags
	options   model.Options
}

func (f *backboneFlags) bind(cmd *cli.Command) {
	f.bindModel(cmd)
	cmd.Group("Model").String(&f.prompt, "prompt",
		"soft prompt: prompt.safetensors of a run, or a PEFT adapter's directory or weights, `PATH`", models.CheckPrompt)
}

// bindModel is bind without --prompt.
func (f *backboneFlags) bindModel(cmd *cli.Command) {
	g := cmd.Group("Model")
	g.String(&f.model, "model", models.Usage, models.Check).DefaultText("the embedded tiny T5")
	models.BindTokenizer(g, &f.tokenizer).DefaultText("the model's")
	f.device.Bind(cmd.Group("Engine"))
}

// check checks the flags together. Call it after Parse.
func (f *backboneFlags) check(cmd *cli.Command) (err error) {
	f.options, err = f.device.Options(cmd)
	return err
}

// backbone is an open model with its tokenizer and prompt.
type backbone struct {
	*model.Backbone
	tok    tokenizer.Tokenizer
	prompt checkpoint.Prompt // no embeddings where none was given
}

// open loads the prompt, the tokenizer and the model, and checks that they fit together. It warns
// about a prompt that was trained on a model with other weights: it runs, but hardly helps.
func (f *backboneFlags) open(ctx context.Context, stderr io.Writer) (_ *backbone, err error) {
	b := &backbone{}
	if f.model, err = models.Find(ctx, f.model, cli.DefaultLog().Logger(stderr), stderr); err != nil {
		return nil, err
	}
	if f.prompt != "" {
		if b.prompt, err = checkpoint.ReadPrompt(f.prompt); err != nil {
			return nil, err
		}
	}
	if b.tok, err = models.OpenTokenizer(f.tokenizer, f.model); err != nil {
		return nil, err
	}
	if b.Backbone, err = modelref.Open(f.model, f.options); err != nil {
		return nil, err
	}
	if err := b.checkSizes(f.prompt); err != nil {
		_ = b.Close() // the mismatch is the error to report
		return nil, err
	}
	digest := b.Digest()
	trained, here := b.prompt.Metadata["model_digest"], hex.EncodeToString(digest[:])
	if trained != "" && trained != here {
		cli.DefaultLog().Logger(stderr).Warn("the prompt was trained on another model",
			"prompt", f.prompt, "trained_on", trained, "model", here)
	}
	return b, nil
}

// checkSizes compares the sizes of the prompt and the tokenizer with the model's.
func (b *backbone) checkSizes(promptFile string) error {
	if promptFile != "" && b.prompt.Dim != b.Dim() {
		return fmt.Errorf("prompt %s: vectors of %d numbers, want %d, the d_model of model %s",
			promptFile, b.prompt.Dim, b.Dim(), b.Name())
	}
	if b.tok.VocabSize() > b.VocabSize() {
		return fmt.Errorf("tokenizer: %d ids, want at most %d, the vocab_size of model %s",
			b.tok.VocabSize(), b.VocabSize(), b.Name())
	}
	return nil
}
