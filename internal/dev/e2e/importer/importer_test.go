// Package importer uses the public API from another module of a workspace, which cannot import
// internal packages.
package importer

import (
	"context"
	"net"
	"os/exec"
	"path/filepath"
	"reflect"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/worker/launch"
	"github.com/dptune/dpt/worker/train"
)

func TestTrainFetchAndPredict(t *testing.T) {
	dir := t.TempDir()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	secret, err := auth.NewSecret()
	require.NoError(t, err)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancelCause(context.Background())
	defer stop(nil)

	request := resolver.Request{Task: "cb", PromptLength: 4, BatchSize: 2, Steps: 2, MaxSourceLength: 16}
	resolved, err := resolver.Load(ctx, request, nil)
	require.NoError(t, err)
	running.Go(func() {
		cfg := coordinator.Config{Settings: resolved, Stay: true, Listener: listener, Out: filepath.Join(dir, "run")}
		_, err := launch.Run(ctx, launch.Config{Config: cfg, Secret: secret})
		stop(err)
	})

	c, err := client.New(client.Config{
		Addrs: []string{listener.Addr().String()}, Secret: secret, RetryTimeout: client.RetryForever,
	})
	require.NoError(t, err)
	j, err := c.Watch(ctx, &coordpb.WatchJob{}, nil)
	require.NoError(t, err)
	_, err = c.Fetch(ctx, filepath.Join(dir, "download"), nil)
	require.NoError(t, err)

	// Training directly, with a different number of workers, gives the same state.
	result, err := train.Run(ctx, train.Config{Settings: resolved, Workers: 2, Out: t.TempDir()})
	require.NoError(t, err)
	assert.Equal(t, j.StateDigest, result.StateDigest)
	require.NotEmpty(t, result.Evaluations)
	metrics, err := result.Evaluations[0].MetricValues()
	require.NoError(t, err)
	assert.Contains(t, metrics, "accuracy")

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

// The documentation of an alias has only the fields that its comment names.
func TestGoDocShowsEveryField(t *testing.T) {
	for name, value := range map[string]any{
		"worker/train.Config":               train.Config{},
		"worker/train.Result":               train.Result{},
		"coordinator/coordpb.JobEvaluation": coordpb.JobEvaluation{},
		"coordinator/client.Config":         client.Config{},
		"coordinator/resolver.Request":      resolver.Request{},
		"coordinator/resolver.Columns":      resolver.Columns{},
		"dataset.Dialect":                   dataset.Dialect{},
		"dataset.TaskConfig":                dataset.TaskConfig{},
		"model/pipeline.Config":             pipeline.Config{},
		"model/pipeline.Evaluation":         pipeline.Evaluation{},
		"model/pipeline.Prediction":         pipeline.Prediction{},
	} {
		doc, err := exec.Command("go", "doc", "github.com/dptune/dpt/"+name).Output()
		require.NoError(t, err, name)
		for field := range reflect.TypeOf(value).Fields() {
			if field.IsExported() {
				assert.Regexp(t, `\b`+field.Name+`\b`, string(doc), name)
			}
		}
	}
}
