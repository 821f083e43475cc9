package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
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

// startQueue runs a coordinator that takes its jobs from a queue.
func startQueue(t *testing.T, nodes int, out, addr string) *cluster {
	t.Helper()
	serve := func(c *coordinator.Config) { c.Queue = true }
	return startCoordinatorWith(t, job.Settings{}, nodes, out, addr, serve)
}

// dial connects to a coordinator at addr as a client of its services. The test closes the
// connection.
func dial(t *testing.T, addr string) *grpc.ClientConn {
	t.Helper()
	conn, err := grpc.NewClient("passthrough:///"+addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	require.NoError(t, err)
	return conn
}

// jobs returns a client of the coordinator's Jobs.
func (c *cluster) jobs() coordpb.JobsClient {
	c.t.Helper()
	conn := dial(c.t, c.addr)
	c.t.Cleanup(func() { conn.Close() })
	return coordpb.NewJobsClient(conn)
}

// submit puts a job in the queue.
func (c *cluster) submit(name string, s job.Settings) {
	c.t.Helper()
	request, err := s.Request()
	require.NoError(c.t, err)
	jobs := c.jobs()
	for range 2 { // Retry, as a client would after a lost response.
		err := retryWhileUnavailable(func() error {
			_, err := jobs.Submit(context.Background(), &coordpb.SubmitJob{Name: name, Settings: request})
			return err
		})
		require.NoError(c.t, err)
	}
}

// refused submits a job that the coordinator refuses, and returns why.
func (c *cluster) refused(name string, s job.Settings) error {
	c.t.Helper()
	request, err := s.Request()
	require.NoError(c.t, err)
	jobs := c.jobs()
	err = retryWhileUnavailable(func() error {
		_, err := jobs.Submit(context.Background(), &coordpb.SubmitJob{Name: name, Settings: request})
		return err
	})
	assert.Equalf(c.t, codes.InvalidArgument, status.Code(err), "submit %s: %v", name, err)

	return err
}

// retryWhileUnavailable retries a call until a leader responds.
func retryWhileUnavailable(ask func() error) error {
	for deadline := time.Now().Add(5 * time.Minute); ; {
		err := ask()
		if status.Code(err) != codes.Unavailable || time.Now().After(deadline) {
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// await waits until a job has the wanted status, and returns it.
func (c *cluster) await(name, want string) *coordpb.Job {
	c.t.Helper()
	jobs := c.jobs()
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(20 * time.Millisecond) {
		var list *coordpb.JobList
		err := retryWhileUnavailable(func() (err error) {
			list, err = jobs.List(context.Background(), &coordpb.ListJobs{Evaluations: true, Names: []string{name}})
			return err
		})
		require.NoError(c.t, err)

		if len(list.Jobs) == 1 && list.Jobs[0].Status == want {
			return list.Jobs[0]
		}
		require.Falsef(c.t, time.Now().After(deadline), "job %s: %v, want it %s", name, list.Jobs, want)
	}
}

// TestQueue covers jobs that finish, are rejected, are canceled or resume after a restart. Each
// result is identical to that of a standalone run.
func TestQueue(t *testing.T) {
	alone := startCoordinator(t, settings(), 2, t.TempDir(), "")
	alone.startWorker("a", nil)
	alone.startWorker("b", nil)
	want := alone.finish()

	out := t.TempDir()
	c := startQueue(t, 2, out, "")
	c.startWorker("a", nil)
	c.startWorker("b", nil)
	long := settings()
	missing := settings()
	other := settings()
	long.Epochs = 10000
	missing.Data = filepath.Join(out, "nowhere")
	other.Seed = 7
	other.EvalEvery = 0
	other.EvalFirst = true
	c.submit("first", settings())
	err := c.refused("missing", missing)
	assert.Truef(t, contains(err, missing.Data+`" does not exist`),
		"a job without data: %v, want it refused and the directory named", err)

	missing.Data = ""
	missing.Model = filepath.Join(out, "no-model")
	err = c.refused("missing", missing)
	assert.Truef(t, contains(err, "model "+missing.Model+": no such file"),
		"a job without a model: %v, want it refused and the directory named", err)

	c.submit("long", long)
	c.submit("waits", settings())
	c.submit("other", other)

	first := c.await("first", "finished")
	steps := int64(want.Steps)
	assert.Equal(t, want.StateDigest.String(), first.StateDigest)
	assert.Equal(t, steps, first.Step)
	assert.Equal(t, steps, first.TotalSteps)

	c.await("long", "running")
	jobs := c.jobs()
	_, err = jobs.Cancel(context.Background(), &coordpb.CancelJob{Job: "waits"})
	assert.NoError(t, err)

	// Stop the coordinator in the middle of a job and start it again, with the same workers.
	step := c.await("long", "running").Step
	testutil.Eventually(t, "three steps", func() bool { return c.await("long", "running").Step >= step+3 })
	c.stop()
	o := <-c.result
	require.NoError(t, o.err, "stopped")
	c2 := startQueue(t, 2, out, c.addr)
	before := c2.await("long", "running").Step
	assert.GreaterOrEqual(t, before, int64(3), "job continues at step")

	testutil.Eventually(t, "three more steps", func() bool { return c2.await("long", "running").Step >= before+3 })
	_, err = c2.jobs().Cancel(context.Background(), &coordpb.CancelJob{Job: "long"})
	assert.NoError(t, err)

	c2.await("long", "cancelled")
	c2.await("waits", "cancelled")
	j := c2.await("other", "finished")
	assert.Len(t, j.Evaluations, 3)
	require.NotNil(t, j.Best)
	assert.Contains(t, string(j.Best.Metrics), "accuracy")

	_, err = c2.jobs().Cancel(context.Background(), &coordpb.CancelJob{Job: "other"})
	assert.Equal(t, codes.FailedPrecondition, status.Code(err), "cancel a finished job")
	assert.Truef(t, contains(err, "finished"), "cancel a finished job: %v", err)

	_, err = c2.jobs().Cancel(context.Background(), &coordpb.CancelJob{Job: "unknown"})
	assert.Equalf(t, codes.NotFound, status.Code(err), "cancel an unknown job: %v", err)

	c2.stop()
	o = <-c2.result
	require.NoError(t, o.err, "stopped")
	for _, file := range []string{"adapter.safetensors", "final.safetensors"} {
		a, err := os.ReadFile(filepath.Join(alone.out, file))
		require.NoError(t, err)
		b, err := os.ReadFile(filepath.Join(out, "first", file))
		require.NoErrorf(t, err, "%s differs", file)
		assert.Equalf(t, b, a, "%s differs", file)
	}

	f := readJob(t, filepath.Join(out, "long"))
	assert.Equalf(t, "cancelled", f.Status, "job.json of a cancelled job: %+v", f)
}

func TestSubmitRefuses(t *testing.T) {
	good, err := settings().Request()
	require.NoError(t, err)
	other := settings()
	other.Seed++
	changed, err := other.Request()
	require.NoError(t, err)

	c := startQueue(t, 1, t.TempDir(), "")
	c.submit("taken", settings())
	jobs := c.jobs()
	unknown := bytes.Replace(good, []byte(`{`), []byte(`{"Colour":"red",`), 1)
	bad := bytes.Replace(good, []byte(`"BatchSize":4`), []byte(`"BatchSize":0`), 1)
	for name, r := range map[string]struct {
		job      string
		settings []byte
		code     codes.Code
		want     string
	}{
		"a path for a name":   {"../x", good, codes.InvalidArgument, `"../x"`},
		"no settings":         {"x", nil, codes.InvalidArgument, "settings"},
		"an unknown setting":  {"x", unknown, codes.InvalidArgument, "Colour"},
		"a bad setting":       {"x", bad, codes.InvalidArgument, "batch-size"},
		"a name that is used": {"taken", changed, codes.AlreadyExists, "other settings"},
	} {
		_, err := jobs.Submit(context.Background(), &coordpb.SubmitJob{Name: r.job, Settings: r.settings})
		assert.Equal(t, r.code, status.Code(err), name)
		assert.Truef(t, contains(err, r.want), "%s: %v, %q", name, err, r.want)
	}

	single := startCoordinator(t, settings(), 1, t.TempDir(), "")
	err = retryWhileUnavailable(func() error {
		_, err := single.jobs().Submit(context.Background(), &coordpb.SubmitJob{Name: "x", Settings: good})
		return err
	})
	assert.Equal(t, codes.FailedPrecondition, status.Code(err), "submitted to a coordinator of one job")
	assert.Truef(t, contains(err, "queue mode"), "submitted to a coordinator of one job: %v", err)
}

// A missing model or unusable files fail only the affected job, even after a restart. Finished jobs
// need neither their data nor their outputs again.
func TestQueuedJobFailsAlone(t *testing.T) {
	t.Parallel() // It mostly waits for a timeout.
	out := t.TempDir()
	dir := t.TempDir()
	copyOfData := func(name string) job.Settings {
		s := settings()
		s.Data = filepath.Join(dir, name)
		require.NoError(t, os.CopyFS(s.Data, os.DirFS(smallData)))
		return s
	}

	pipe := copyOfData("pipe")
	done := copyOfData("done")
	long := copyOfData("long")
	long.Epochs = 10000
	file := filepath.Join(pipe.Data, "RTE", "train.jsonl")
	require.NoError(t, errors.Join(os.Remove(file), syscall.Mkfifo(file, 0o600)))

	theirs := filepath.Join(out, "theirs", "job.json")
	err := errors.Join(
		os.WriteFile(filepath.Join(out, "blocked"), nil, 0o600),
		os.Mkdir(filepath.Dir(theirs), 0o700),
		os.WriteFile(theirs, []byte(`{"job_id":"another"}`), 0o600),
	)
	require.NoError(t, err)

	absent := settings()
	absent.Model = filepath.Join(dir, "model")
	require.NoError(t, os.CopyFS(absent.Model, os.DirFS(tinyModel)))

	c := startQueue(t, 1, out, "")
	c.startWorker("a", func(cfg *worker.Config) {
		cfg.Open = func(path string, options model.Options) (worker.Backbone, error) {
			if path == absent.Model {
				return nil, fmt.Errorf("open model %s: %w", path, os.ErrNotExist)
			}
			return model.Load(tiny.Opener(path), options)
		}
	})

	request, err := settings().Request()
	require.NoError(t, err)
	err = retryWhileUnavailable(func() error {
		_, err := c.jobs().Submit(t.Context(), &coordpb.SubmitJob{Name: "State", Settings: request})
		return err
	})
	assert.Equal(t, codes.InvalidArgument, status.Code(err), "a job with the name of the log's directory")
	assert.Truef(t, contains(err, "reserved for the state directory"),
		"a job with the name of the log's directory: %v", err)

	c.submit("absent", absent)
	c.submit("pipe", pipe)
	c.submit("theirs", settings())
	c.submit("blocked", settings())
	c.submit("done", done)
	c.submit("long", long)
	c.await("pipe", "failed") // It has overtaken the blocked job.
	list, err := c.jobs().List(t.Context(), &coordpb.ListJobs{Names: []string{"absent"}})
	require.NoError(t, err)

	j := list.Jobs[0]
	assert.Contains(t, j.Reason, "blocked: 1 of 1 workers are incompatible")
	assert.Contains(t, j.Reason, "model "+absent.Model+": file does not exist")

	_, err = c.jobs().Cancel(t.Context(), &coordpb.CancelJob{Job: "absent"})
	require.NoError(t, err)
	j = c.await("pipe", "failed")
	assert.Containsf(t, j.Reason, "train.jsonl: it is a named pipe",
		"a job whose data is a named pipe failed because %q", j.Reason)

	j = c.await("theirs", "failed")
	assert.Containsf(t, j.Reason, "holds another job's outputs",
		"a job with the name of another one's outputs failed because %q", j.Reason)

	assert.Contains(t, c.await("blocked", "failed").Reason, "is in the way of an output")
	c.await("done", "finished")
	// Outputs are written in job order.
	c.await("long", "running")
	testutil.Eventually(t, "the job's metrics file", func() bool {
		_, err := os.Stat(filepath.Join(out, "long", "metrics.jsonl"))
		return err == nil
	})
	_, err = os.Stat(filepath.Join(out, "done", "adapter"))
	assert.NoError(t, err)

	c.stop()
	o := <-c.result
	require.NoError(t, o.err, "stopped")
	for _, gone := range []string{done.Data, long.Data, filepath.Join(out, "done")} {
		require.NoError(t, os.RemoveAll(gone))
	}

	again := startQueue(t, 1, out, c.addr)
	again.submit("next", settings())
	again.await("next", "finished")
	j = again.await("long", "queued")
	assert.Containsf(t, j.Reason, "blocked: job long: ",
		"a job whose data has vanished is waiting because %q", j.Reason)
	require.NoError(t, os.Rename(copyOfData("restored").Data, long.Data))

	again.await("long", "running")
	_, err = os.Stat(filepath.Join(out, "done"))
	assert.ErrorIs(t, err, os.ErrNotExist, "outputs that were moved away were recreated")

	again.stop()
	o = <-again.result
	require.NoError(t, o.err, "stopped")
}

// A queued job and a standalone job reach the same state when they are extended.
func TestExtend(t *testing.T) {
	s := settings()
	out := t.TempDir()
	var want *coordinator.Result
	for _, s.Steps = range []int64{2, 4} {
		alone := startCoordinatorWith(t, s, 1, out, "", func(c *coordinator.Config) { c.Resume = true })
		alone.startWorker("a", nil)
		want = alone.finish()
	}

	c := startQueue(t, 1, t.TempDir(), "")
	c.startWorker("a", nil)
	s.Steps = 2
	c.submit("short", s)
	c.await("short", "finished")

	for _, steps := range []int64{0, 2, 4} {
		_, err := c.jobs().Resume(t.Context(), &coordpb.ResumeJob{Job: "short", Steps: steps})
		require.Equalf(t, steps == 4, err == nil, "extend to %d steps: %v", steps, err)
	}

	j := c.await("short", "finished")
	assert.Equal(t, int64(4), j.Step)
	assert.Equal(t, want.StateDigest.String(), j.StateDigest)

	c.stop()
	<-c.result

	restarted := startCoordinatorWith(t, s, 1, out, "", func(c *coordinator.Config) { c.Overwrite = true })
	restarted.startWorker("a", nil)
	got := restarted.finish()
	assert.Equal(t, ids.Step(2), got.Steps, "overwrite")
	assert.Falsef(t, got.AlreadyDone, "overwrite: got %+v", got)
}
