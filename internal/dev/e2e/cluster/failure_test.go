package cluster

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/engine"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker"
)

// withBackbone makes a worker compute with a backbone that wraps the real one.
func withBackbone(wrap func(worker.Backbone) worker.Backbone) func(*worker.Config) {
	return func(cfg *worker.Config) {
		cfg.Open = func(dir string, options model.Options) (worker.Backbone, error) {
			b, err := model.Load(tiny.Opener(dir), options)
			if err != nil {
				return nil, err
			}
			return wrap(b), nil
		}
	}
}

// alteration changes the result of a gradient.
type alteration func(prompt []float32, pairs []model.Pair, res *model.Result, grad []float32)

// alteredBackbone is a backbone whose gradients a test alters.
type alteredBackbone struct {
	worker.Backbone
	alter alteration
}

func (b *alteredBackbone) LossGrads(w adapter.Weights, microBatches [][]model.Pair) (
	[]model.Result, [][]float32, error,
) {
	results, grads, err := b.Backbone.LossGrads(w, microBatches)
	if err == nil {
		for i, pairs := range microBatches {
			b.alter(w.Prompt, pairs, &results[i], grads[i])
		}
	}
	return results, grads, err
}

// alteringResults makes a worker compute with an alteredBackbone.
func alteringResults(alter alteration) func(*worker.Config) {
	return withBackbone(func(b worker.Backbone) worker.Backbone { return &alteredBackbone{b, alter} })
}

// failingExample makes every worker fail on the same example of step 2.
func failingExample(t *testing.T, s job.Settings) (id string, change func(*worker.Config)) {
	t.Helper()
	loaded, err := job.Load(s, testLogger(t, "job", nil))
	require.NoError(t, err)
	bad := loaded.Plan(2).Micro[1].Examples[0]
	return bad.Id, alteringResults(func(_ []float32, pairs []model.Pair, res *model.Result, _ []float32) {
		if slices.ContainsFunc(pairs, func(p model.Pair) bool { return slices.Equal(p.Source, bad.Source) }) {
			res.Loss = math.NaN()
		}
	})
}

// mustFail fails the test unless who ended with an error that contains all texts.
func mustFail(t *testing.T, who string, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		assert.Truef(t, contains(err, text), "%s ended with %v, want %q in it", who, err, text)
	}
}

// A job that fails because of its data stays failed: the log records it, every process ends with
// the same reason, and so does a coordinator that is started again.
func TestFailedJobStaysFailed(t *testing.T) {
	s := settings()
	id, poison := failingExample(t, s)
	c := startCoordinator(t, s, 2, t.TempDir(), "")
	ended := c.startWorkers(2, poison)
	o := <-c.result
	var failed *coordinator.FailedError
	require.ErrorAs(t, o.err, &failed)
	require.Equal(t, ids.Step(2), failed.Step)
	require.LessOrEqual(t, failed.Committed, ids.Step(1))

	mustFail(t, "the coordinator", o.err, "example "+id, "lower the learning rate")
	for i, e := range ended {
		mustFail(t, fmt.Sprint("worker ", i), <-e, "the job failed at step 2: ", "example "+id)
	}
	f := readJob(t, c.out)
	assert.Falsef(t, f.Finished, "job.json: finished %v", f.Finished)
	assert.Contains(t, f.Failure, "example "+id, "job.json")

	t.Run("a restart says so at once", func(t *testing.T) {
		again := startCoordinator(t, s, 2, c.out, "")
		got := (<-again.result).err
		assert.EqualError(t, got, o.err.Error(), "restarted it ends with")
	})

	t.Run("corrected data is another job", func(t *testing.T) {
		other := s
		other.Shots = 11
		again := startCoordinator(t, other, 2, c.out, "")
		err := (<-again.result).err
		assert.ErrorIs(t, err, coordinator.ErrOtherState, "the command line adds the remedy")
		mustFail(t, "the coordinator", err, "holds another job, which failed at step 2",
			"example "+id, "train_digest is")
	})
}

func TestFailedJobEndsAllReplicas(t *testing.T) {
	s := settings()
	id, poison := failingExample(t, s)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.change = func(cfg *coordinator.Config) { cfg.Nodes = 3 } // A late worker would find no replica left.
	ended := c.startWorkers(3, poison)
	c.start("a", "b", "c")

	var text string
	for _, replica := range []string{"a", "b", "c"} {
		o := c.ended(replica)
		var failed *coordinator.FailedError
		require.ErrorAsf(t, o.err, &failed, "replica %s", replica)
		require.Equalf(t, ids.Step(2), failed.Step, "replica %s", replica)
		require.Containsf(t, failed.Reason, "example "+id, "replica %s", replica)
		assert.NotContainsf(t, failed.Reason, "step 2:", "replica %s: the error names the step twice", replica)

		if text == "" {
			text = failed.Reason
		}
		assert.Equalf(t, text, failed.Reason, "replica %s", replica)
	}

	for i, e := range ended {
		mustFail(t, fmt.Sprint("worker ", i), <-e, "the job failed at step 2: "+text)
	}
}

// failingDevice is a backbone that returns errs in order, and then repeats the last one.
type failingDevice struct {
	worker.Backbone
	errs []error
}

func (b *failingDevice) LossGrads(adapter.Weights, [][]model.Pair) ([]model.Result, [][]float32, error) {
	err := b.errs[0]
	if len(b.errs) > 1 {
		b.errs = b.errs[1:]
	}
	return nil, nil, err
}

// The only worker survives a lack of GPU memory and exits when its GPU fails. Neither is blamed on
// the data, so another worker finishes the job.
func TestDeviceFailureDoesNotFailJob(t *testing.T) {
	s := settings()
	s.Steps = 1
	s.EvalEvery = -1
	s.MicroBatch = s.BatchSize
	c := startCoordinator(t, s, 1, t.TempDir(), "")
	failure := &engine.DeviceError{Err: errors.New("CUDA error 719")}
	_, ended := c.startWorker("gpu", withBackbone(func(b worker.Backbone) worker.Backbone {
		return &failingDevice{b, []error{model.ErrOutOfMemory, failure}}
	}))
	require.ErrorIs(t, <-ended, failure, "the worker ended")

	c.startWorker("replacement", nil)
	got := c.finish()
	assert.Equal(t, ids.Step(1), got.Steps)
}
