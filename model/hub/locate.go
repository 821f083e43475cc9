package hub

import (
	"context"
	"fmt"
	"log/slog"

	"github.com/dptune/dpt/model/adapter"
)

// Locate returns the local directory of a model that is given as a directory or as a hub name such
// as "google-t5/t5-small[@REVISION]". It downloads a model that is not cached, using the client of
// [FromEnvironment]. An empty name is returned unchanged.
func Locate(ctx context.Context, name string, logger *slog.Logger) (dir string, err error) {
	if name == "" {
		return "", nil
	}
	if !IsName(name) {
		return InCache(nil, name)
	}

	repo, err := Parse(Models, name)
	if err != nil {
		return "", err
	}

	client, err := FromEnvironment(logger)
	if err != nil {
		return "", err
	}
	return client.Model(ctx, repo, false)
}

// LocateAdapter is like [adapter.Find], but also downloads an adapter that is named as OWNER/NAME.
// progress may be nil.
func LocateAdapter(
	ctx context.Context, run string, logger *slog.Logger, progress func(string, int64, int64),
) (path string, err error) {
	if !IsRemote(run) {
		return adapter.Find(run), nil
	}

	client, err := FromEnvironment(logger)
	if err != nil {
		return "", err
	}
	client.Progress = progress

	repo, _ := Parse(Models, run) // IsRemote has parsed it.
	path, err = client.Adapter(ctx, repo)
	if err != nil {
		return "", fmt.Errorf("%s is not a local path: %w", run, err)
	}
	return path, nil
}
