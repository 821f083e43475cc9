package hub

import (
	"context"
	"log/slog"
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
