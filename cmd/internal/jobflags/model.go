package jobflags

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/hub"
)

// These encoders classify when no model is given. See docs/results.md for their scores.
const (
	englishEncoder      = "sentence-transformers/all-MiniLM-L6-v2"
	multilingualEncoder = "sentence-transformers/paraphrase-multilingual-MiniLM-L12-v2"
)

// maxForeignShare is the highest dataset.Training.ForeignShare for the English encoder. It is low
// because the multilingual encoder loses far less on English than the English one on anything else.
const maxForeignShare = 0.15

// chooseEncoder returns the model for a classification task, and logs the reason.
func chooseEncoder(fsys fs.FS, d dataset.TaskConfig, log *slog.Logger) (string, error) {
	task, err := dataset.NewTask(d)
	if err != nil {
		return "", err
	}

	train, err := dataset.LoadTraining(fsys, task, dataset.DPT)
	if err != nil {
		return "", err
	}

	name := englishEncoder
	reason := "the text is English"
	if share := train.ForeignShare(); share > maxForeignShare {
		name = multilingualEncoder
		reason = fmt.Sprintf("%.0f%% of the text does not read as English", 100*share)
	}
	log.Info("selected a sentence encoder; pass --model to use another", "model", name, "reason", reason)

	return name, nil
}

// FindFamily returns the [job.Settings.Family] of a model on the hub, which selects the recipe's
// values. It returns "" for a directory and if the config is unavailable, and an error if the model
// is unsupported.
func FindFamily(ctx context.Context, model string, log *slog.Logger, w io.Writer) (family string, err error) {
	if !hub.IsName(model) {
		return "", nil
	}

	arch, err := models.Architecture(ctx, model, log, w)
	if _, unsupported := errors.AsType[hub.ConfigError](err); unsupported {
		return "", cli.Permanent(fmt.Errorf("model %s: %w", model, err))
	}

	_, refused := errors.AsType[*hub.RefusedError](err)
	if err == nil {
		family = job.FamilyOf(arch.Info())
	} else if !refused && ctx.Err() == nil { // Loading the model reports a refusal with its remedy.
		log.Warn("cannot read the model's config; using the recipe for T5", "model", model, "reason", err)
	}

	return family, context.Cause(ctx)
}
