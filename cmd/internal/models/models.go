// Package models is what --model takes: a directory, or a name on a Hugging Face hub.
package models

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/progress"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/hub"
)

// Usage describes the value, for help.
const Usage = "a `MODEL`: a directory as Transformers writes it (config.json, model.safetensors, tokenizer), " +
	"or a name on the Hugging Face hub such as google-t5/t5-small[@REVISION]"

// Check checks for a directory that exists, or a name on a hub.
func Check(model string) error {
	err := cli.ExistingDir(model)
	if err == nil || hub.IsName(model) {
		return nil
	}
	return fmt.Errorf("%w or a name on a hub", err)
}

// Find returns the directory of a model, which it brings from the hub if need be; "" stays "", the
// embedded model. Progress goes to w.
func Find(ctx context.Context, model string, logger *slog.Logger, w io.Writer) (dir string, err error) {
	if model == "" {
		return "", nil
	}
	if !hub.IsName(model) {
		return hub.InCache(model)
	}
	return Get(ctx, model, false, logger, w)
}

// Get returns the directory of a model on a hub. If newest is set, it asks whether the revision has
// moved.
func Get(ctx context.Context, name string, newest bool, logger *slog.Logger, w io.Writer) (dir string, err error) {
	err = withClient(hub.Models, name, logger, w, func(client *hub.Client, r hub.Repo) (err error) {
		dir, err = client.Model(ctx, r, newest)
		return err
	})
	if _, refused := errors.AsType[*hub.RefusedError](err); refused {
		if !strings.Contains(name, "@") {
			err = fmt.Errorf("%w; no directory here has the name either", err)
		}
		return "", cli.Permanent(err)
	}
	return dir, err
}

// Push writes the files of a directory to a repository of models on a hub, and returns the commit's
// address. Progress goes to w.
func Push(
	ctx context.Context, name, dir, message string, private bool, logger *slog.Logger, w io.Writer,
) (string, error) {
	var at string
	err := withClient(hub.Models, name, logger, w, func(client *hub.Client, r hub.Repo) (err error) {
		at, err = client.Push(ctx, r, dir, message, private)
		return err
	})
	if _, refused := errors.AsType[*hub.RefusedError](err); refused {
		return "", cli.Permanent(fmt.Errorf("%w; to write there, the token needs the right to", err))
	}
	return at, err
}

// GetData brings the Parquet files of a data set on a hub into a directory; see hub.Client.Data.
func GetData(ctx context.Context, name, dir string, subsets []string, logger *slog.Logger, w io.Writer) error {
	return withClient(hub.Datasets, name, logger, w, func(client *hub.Client, r hub.Repo) (err error) {
		return client.Data(ctx, r, dir, subsets)
	})
}

// Pin names a model for a coordinator that may run elsewhere: by the absolute path of a directory,
// or by its name on a hub and the commit that the revision is now, which all replicas then take. ""
// stays "".
func Pin(ctx context.Context, model string, logger *slog.Logger) (string, error) {
	if model == "" {
		return "", nil
	}
	if !hub.IsName(model) {
		return filepath.Abs(model)
	}
	r, err := hub.Parse(hub.Models, model)
	if err != nil {
		return "", err
	}
	client, err := hub.FromEnvironment(logger)
	if err != nil {
		return "", err
	}
	commit, err := client.Resolve(ctx, r)
	if _, refused := errors.AsType[*hub.RefusedError](err); refused || ctx.Err() != nil {
		return "", err
	}
	if err != nil {
		logger.Warn("the hub does not say which commit this is: the coordinator will ask it",
			"model", model, "reason", err)
		return model, nil
	}
	r.Revision = commit
	return r.String(), nil
}

// CheckPrompt checks for a file, or the directory of a PEFT adapter.
func CheckPrompt(path string) error {
	if info, err := os.Stat(path); err != nil || !info.IsDir() {
		return cli.ExistingFile(path)
	}
	if !checkpoint.IsAdapter(path) {
		return errors.New("found a directory, want a file or the directory of a PEFT adapter")
	}
	return nil
}

// withClient parses a repository name and calls f with a hub client that reports progress to w.
func withClient(
	kind hub.Kind, name string, logger *slog.Logger, w io.Writer, f func(*hub.Client, hub.Repo) error,
) error {
	repo, err := hub.Parse(kind, name)
	if err != nil {
		return err
	}
	client, err := hub.FromEnvironment(logger)
	if err != nil {
		return err
	}
	bar := &progress.Files{W: w, Logger: logger}
	defer bar.Stop()
	client.Progress = bar.Report
	return f(client, repo)
}
