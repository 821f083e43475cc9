package cluster

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/worker"
)

// encodingCounter counts the examples whose features a worker computes.
type encodingCounter struct {
	worker.Backbone
	examples *atomic.Int64
}

func (b encodingCounter) Classify(w adapter.Weights, pairs []model.Pair) ([]model.Reply, model.Result, error) {
	b.examples.Add(int64(len(pairs)))
	return b.Backbone.Classify(w, pairs)
}

func TestFitEncodesOnceAndSurvivesALostWorker(t *testing.T) {
	s := settings()
	modeltest.SetMethod(&s.Options, adapter.MethodHead)
	s.EvalEvery = 0
	s.Data = ""
	s.Shots = 40
	s.BatchSize = 40
	s.Epochs = 1
	s.Head = job.HeadLinear
	s.HeadLR = 0.005
	var encoded atomic.Int64
	alone := startCoordinator(t, s, 1, t.TempDir(), "")
	alone.startWorkers(1, withBackbone(func(b worker.Backbone) worker.Backbone { return encodingCounter{b, &encoded} }))
	alone.finish()
	file := readJob(t, alone.out)
	assert.Equal(t, int64(s.Shots), encoded.Load())

	// The worker stops when only it has its features.
	c := startCoordinator(t, s, 3, t.TempDir(), "")
	stop := make(chan context.CancelFunc, 1)

	lose := sync.OnceFunc(func() { (<-stop)() })
	cancel, _ := c.startWorker("lost", func(cfg *worker.Config) {
		cfg.Mark = func(point string) {
			if point == worker.BeforeReduce {
				lose()
			}
		}
	})

	stop <- cancel
	c.startWorkers(2, nil)
	c.finish()
	c.mustEqual(readFile(t, alone.out, "adapter.safetensors"), file)
}
