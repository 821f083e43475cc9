package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/tiny"
	"github.com/dptune/dpt/worker"
)

func coordinatorStays(cfg *coordinator.Config) { cfg.Stay = true }

func workerStays(cfg *worker.Config) { cfg.Stay = true }

// leave stops a coordinator that stays, and returns the outcome of its job.
func (c *cluster) leave() outcome {
	<-c.stays
	c.stop()
	return <-c.result
}

// divergingSettings returns a job that fails in its first step.
func divergingSettings() job.Settings {
	s := settings()
	s.Warmup = 0
	s.LR = 1e39
	return s
}

func TestCoordinatorStaysAfterItsJobAndAfterARestart(t *testing.T) {
	prompt, want := reference(t, settings())
	out := t.TempDir()

	for _, start := range []string{"the first start", "a restart"} {
		c := startCoordinatorWith(t, settings(), 1, out, "", coordinatorStays)
		_, ended := c.startWorker("w", nil)
		require.NoError(t, <-ended, "%s: the worker must exit", start)

		user := clientOf(t, c.addr)
		j, err := user.Watch(t.Context(), &coordpb.WatchJob{}, nil)
		require.NoError(t, err, start)
		assert.Equal(t, want.StateDigest, j.StateDigest, start)

		dir := t.TempDir()
		_, err = user.Fetch(t.Context(), dir, nil)
		require.NoError(t, err, start)
		assert.Equal(t, prompt, readFile(t, dir, "adapter.safetensors"), start)

		assert.Empty(t, c.result, "%s: the coordinator has exited", start)
		assert.NoError(t, c.leave().err, start)
	}
}

func TestResultCanBeFetchedAfterAFailedRestart(t *testing.T) {
	out := t.TempDir()
	first := startCoordinator(t, settings(), 1, out, "")
	first.startWorker("w", nil)
	first.finish()
	want := readFile(t, out, "adapter.safetensors")

	withoutData := settings()
	withoutData.Data = filepath.Join(t.TempDir(), "nowhere")
	longer := settings()
	longer.Steps++

	for name, s := range map[string]job.Settings{"missing data": withoutData, "a refused extension": longer} {
		c := startCoordinatorWith(t, s, 1, out, "", coordinatorStays)
		c.await(coordpb.StatusFailed)

		dir := t.TempDir()
		_, err := clientOf(t, c.addr).Fetch(t.Context(), dir, nil)
		require.NoError(t, err, name)
		assert.Equal(t, want, readFile(t, dir, "adapter.safetensors"), name)
		assert.Error(t, c.leave().err, name)
	}
}

func TestFetchFailsIfALinkLeavesTheRun(t *testing.T) {
	out := t.TempDir()
	require.NoError(t, os.Symlink(t.TempDir(), filepath.Join(out, "adapter")))
	c := startCoordinatorWith(t, settings(), 1, out, "", coordinatorStays)
	c.startWorker("w", nil)
	c.await(coordpb.StatusFinished)

	_, err := clientOf(t, c.addr).Fetch(t.Context(), t.TempDir(), nil)
	assert.ErrorContains(t, err, "cannot read the job's files")
	assert.Equal(t, codes.Aborted, status.Code(err))
	assert.NoError(t, c.leave().err)
}

func TestCoordinatorStaysWithTheReasonOfAFailure(t *testing.T) {
	withoutData := settings()
	withoutData.Data = filepath.Join(t.TempDir(), "nowhere")

	for reason, s := range map[string]job.Settings{
		"lower the learning rate": divergingSettings(),
		withoutData.Data:          withoutData,
	} {
		out := t.TempDir()
		for _, start := range []string{"the first start", "a restart"} {
			c := startCoordinatorWith(t, s, 1, out, "", coordinatorStays)
			_, ended := c.startWorker("w", nil)
			assert.ErrorContains(t, <-ended, reason, "%s: the worker", start)
			assert.Contains(t, c.await(coordpb.StatusFailed).Reason, reason, start)
			assert.ErrorContains(t, c.leave().err, reason, start)
		}
	}
}

// The same two workers train a series of jobs. Neighbors differ in the model, the task or nothing at
// all, so any state or cached result that survived a job would change a digest or a score.
func TestStayingWorkersCarryNothingIntoTheNextJob(t *testing.T) {
	first := settings()
	first.EvalEvery = 0
	first.MaxEvalSamples = 8
	otherTask := first
	otherTask.Task = "cb"
	otherBoth := otherTask
	otherBoth.Model = otherModel(t)
	otherModelOnly := first
	otherModelOnly.Model = otherBoth.Model

	const workers = 2
	var loads atomic.Int32
	fleet := &cluster{t: t, addr: testutil.FreeAddr(t)}
	t.Cleanup(fleet.wg.Wait)
	fleet.startWorkers(workers, func(cfg *worker.Config) {
		cfg.Stay = true
		cfg.Open = func(path string, options model.Options) (worker.Backbone, error) {
			loads.Add(1)
			return model.Load(tiny.Opener(path), options)
		}
	})

	failing := startCoordinator(t, divergingSettings(), workers, t.TempDir(), fleet.addr)
	require.ErrorAs(t, (<-failing.result).err, new(*coordinator.FailedError))

	for i, next := range []struct {
		settings job.Settings
		loads    int32 // The number of models that each worker has loaded by then.
	}{{first, 1}, {first, 1}, {otherTask, 1}, {otherBoth, 2}, {otherModelOnly, 2}, {first, 3}} {
		prompt, want := reference(t, next.settings)
		c := startCoordinator(t, next.settings, workers, t.TempDir(), fleet.addr)
		c.finish()

		c.mustEqual(prompt, want)
		assert.Equal(t, want.BestScore, readJob(t, c.out).BestScore, "job %d", i)
		assert.Equal(t, want.Untuned, readJob(t, c.out).Untuned, "job %d", i)
		assert.Equal(t, workers*next.loads, loads.Load(), "job %d", i)
	}
}

func TestStayingWorkerOutwaitsAStayingCoordinator(t *testing.T) {
	old := startCoordinatorWith(t, settings(), 1, t.TempDir(), "", coordinatorStays)
	old.startWorker("w", workerStays)
	old.await(coordpb.StatusFinished)
	require.NoError(t, old.leave().err)

	startCoordinator(t, settings(), 1, t.TempDir(), old.addr).finish()
}

func TestStayingWorkerSurvivesAJobThatItCannotRun(t *testing.T) {
	other := settings()
	other.Model = otherModel(t)
	hasOwnModel := func(cfg *worker.Config) { cfg.Model = settings().Model }
	hasSmallGPU := func(cfg *worker.Config) {
		cfg.Open = func(path string, options model.Options) (worker.Backbone, error) {
			if path == other.Model {
				return nil, &model.EngineError{Err: model.ErrOutOfMemory}
			}
			return model.Load(tiny.Opener(path), options)
		}
	}

	for reason, configure := range map[string]func(*worker.Config){
		"has model": hasOwnModel, "out of GPU memory": hasSmallGPU,
	} {
		unsuitable := startCoordinator(t, other, 1, t.TempDir(), "")
		stop, ended := unsuitable.startWorker("w", func(cfg *worker.Config) {
			cfg.Stay = true
			configure(cfg)
		})
		user := clientOf(t, unsuitable.addr)
		testutil.Eventually(t, "the rejection", func() bool {
			s, _ := user.Status(t.Context())
			return strings.Contains(s.GetCluster().GetWaiting(), reason)
		})
		unsuitable.stop()
		<-unsuitable.result

		next := startCoordinator(t, settings(), 1, t.TempDir(), unsuitable.addr)
		finishWith(t, next, ended)
		stop()
	}
}

func TestStayingWorkerLoadsAJobAgain(t *testing.T) {
	var loads atomic.Int32
	c := startCoordinator(t, settings(), 1, t.TempDir(), "")
	_, ended := c.startWorker("w", func(cfg *worker.Config) {
		cfg.Stay = true
		cfg.Open = func(path string, options model.Options) (worker.Backbone, error) {
			if loads.Add(1) == 1 {
				return nil, &model.EngineError{Err: model.ErrOutOfMemory}
			}
			return model.Load(tiny.Opener(path), options)
		}
	})
	finishWith(t, c, ended)
}

// finishWith waits for a job to finish, and fails if its only worker ends first.
func finishWith(t *testing.T, c *cluster, workerEnded <-chan error) {
	t.Helper()
	select {
	case o := <-c.result:
		require.NoError(t, o.err)
	case err := <-workerEnded:
		require.FailNow(t, "the worker has exited", "%v", err)
	}
}

func TestStayingWorkerExtendsTwoCopiesOfARun(t *testing.T) {
	s := settings()
	s.Steps = 1
	original := startCoordinator(t, s, 1, t.TempDir(), "")
	_, ended := original.startWorker("w", workerStays)
	finishWith(t, original, ended)

	s.Steps = 2
	for range 2 {
		out := t.TempDir()
		require.NoError(t, os.CopyFS(out, os.DirFS(original.out)))
		copied := startCoordinatorWith(t, s, 1, out, original.addr, func(c *coordinator.Config) { c.Resume = true })
		finishWith(t, copied, ended)
	}
}

func TestOverwriteRestartsAnExtendedJob(t *testing.T) {
	s := settings()
	out := t.TempDir()
	for _, s.Steps = range []int64{2, 4} {
		c := startCoordinatorWith(t, s, 1, out, "", func(c *coordinator.Config) { c.Resume = true })
		c.startWorker("a", nil)
		assert.EqualValues(t, s.Steps, c.finish().Steps)
	}

	s.Steps = 2
	restarted := startCoordinatorWith(t, s, 1, out, "", func(c *coordinator.Config) { c.Overwrite = true })
	restarted.startWorker("a", nil)
	got := restarted.finish()
	assert.Equal(t, ids.Step(2), got.Steps)
	assert.False(t, got.AlreadyDone)
}
