// Package modelref opens the model that a job or a command refers to, where an empty reference
// selects the embedded demo model. Keeping that default here lets other programs use packages model
// and pipeline without linking the embedded weights.
package modelref

import (
	"context"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
)

// Open loads the model in dir, or the embedded model if dir is empty.
func Open(dir string, opt model.Options) (*model.Backbone, error) {
	return model.Load(func() (*checkpoint.Model, error) { return OpenCheckpoint(dir) }, opt)
}

// OpenCheckpoint opens the checkpoint in dir, or the embedded checkpoint if dir is empty.
func OpenCheckpoint(dir string) (*checkpoint.Model, error) {
	if dir == "" {
		return tiny.Open()
	}
	return checkpoint.OpenModel(dir)
}

// OpenPipeline is like [pipeline.Open], but uses the embedded model if cfg.Model is empty.
func OpenPipeline(ctx context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
	if cfg.Model == "" {
		cfg.Model, cfg.ModelFS = tiny.Name, tiny.FS()
	}
	return pipeline.Open(ctx, cfg)
}
