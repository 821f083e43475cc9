// Package importer uses the public API from a separate module, which cannot import internal
// packages.
package importer

import (
	"context"
	"net"
	"path/filepath"
	"sync"
	"testing"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker/local"
)

func TestTrainSubmitAndPredict(t *testing.T) {
	dir := t.TempDir()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancelCause(context.Background())
	defer stop(nil)
	running.Go(func() {
		_, err := local.Train(ctx, local.Config{Config: coordinator.Config{Queue: true, Listener: listener, Out: dir}})
		stop(err)
	})

	c, err := client.New(client.Config{Addrs: []string{listener.Addr().String()}, RetryTimeout: client.RetryForever})
	if err != nil {
		t.Fatal(err)
	}
	settings := job.DefaultSettings()
	settings.BatchSize = 2
	settings.Task, settings.PromptLength, settings.Steps, settings.EvalEvery = "cb", 4, 2, -1
	if _, err := c.Submit(ctx, "cb-1", settings); err != nil {
		t.Fatal(err)
	}
	j, err := c.Watch(ctx, &coordpb.WatchJob{Job: "cb-1"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Fetch(ctx, j.Id, filepath.Join(dir, "download"), nil); err != nil {
		t.Fatal(err)
	}

	// Training directly, with a different number of workers, gives the same state.
	result, err := local.Train(ctx, local.Config{
		Config: coordinator.Config{Settings: settings, Nodes: 2, Out: t.TempDir()},
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := result.StateDigest.String(); got != j.StateDigest {
		t.Errorf("got state %s, want the queued job's %s", got, j.StateDigest)
	}

	p, err := pipeline.Open(ctx, pipeline.Config{
		Model: tiny.Name, ModelFS: tiny.FS(), Adapter: filepath.Join(dir, "download", "adapter.safetensors"),
	})
	if err != nil {
		t.Fatal(err)
	}
	defer p.Close()
	input, err := p.Row(map[string]string{"premise": "It rains.", "hypothesis": "It is wet."})
	if err != nil {
		t.Fatal(err)
	}
	predictions, err := p.Predict(ctx, input)
	if err != nil || len(predictions) != 1 || len(predictions[0].Probabilities) != 3 {
		t.Errorf("got %v, %v; want one prediction over the three labels of cb", predictions, err)
	}
}
