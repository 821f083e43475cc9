// Package importer uses the public API from another module of a workspace, which cannot import
// internal packages.
package importer

import (
	"context"
	"net"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/settings"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/worker/local"
)

func TestTrainSubmitAndPredict(t *testing.T) {
	dir := t.TempDir()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	secret, err := auth.NewSecret()
	require.NoError(t, err)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancelCause(context.Background())
	defer stop(nil)
	running.Go(func() {
		queue := coordinator.Config{Queue: true, Listener: listener, Out: dir}
		_, err := local.Train(ctx, local.Config{Config: queue, Secret: secret})
		stop(err)
	})

	c, err := client.New(client.Config{
		Addrs: []string{listener.Addr().String()}, Secret: secret, RetryTimeout: client.RetryForever,
	})
	require.NoError(t, err)
	request := settings.Request{Task: "cb", PromptLength: 4, BatchSize: 2, Steps: 2, EvalEvery: new(int64(-1))}
	resolved, err := settings.Load(ctx, request, nil)
	require.NoError(t, err)
	_, err = c.Submit(ctx, "cb-1", resolved)
	require.NoError(t, err)

	j, err := c.Watch(ctx, &coordpb.WatchJob{Job: "cb-1"}, nil)
	require.NoError(t, err)
	_, err = c.Fetch(ctx, j.Id, filepath.Join(dir, "download"), nil)
	require.NoError(t, err)

	// Training directly, with a different number of workers, gives the same state.
	result, err := local.Train(ctx, local.Config{
		Config: coordinator.Config{Settings: resolved, Nodes: 2, Out: t.TempDir()},
	})
	require.NoError(t, err)
	assert.Equal(t, j.StateDigest, result.StateDigest.String())

	p, err := pipeline.Open(ctx, pipeline.Config{Adapter: filepath.Join(dir, "download")})
	require.NoError(t, err)
	defer p.Close()
	input, err := p.Row(map[string]string{"premise": "It rains.", "hypothesis": "It is wet."})
	require.NoError(t, err)
	predictions, err := p.Predict(ctx, input)
	require.NoError(t, err)
	require.Len(t, predictions, 1)
	assert.Len(t, predictions[0].Probabilities, 3, "want one prediction over the three labels of cb")
}
