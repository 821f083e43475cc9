package models

import (
	"context"

	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
)

// OpenPipeline is like [pipeline.Open], but uses the embedded model if cfg.Model is empty.
func OpenPipeline(ctx context.Context, cfg pipeline.Config) (*pipeline.Pipeline, error) {
	if cfg.Model == "" {
		cfg.Model = tiny.Name
		cfg.ModelFS = tiny.FS()
	}
	return pipeline.Open(ctx, cfg)
}
