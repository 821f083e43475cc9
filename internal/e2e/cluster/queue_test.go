package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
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
	if err != nil {
		t.Fatal(err)
	}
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
	if err != nil {
		c.t.Fatal(err)
	}
	jobs := c.jobs()
	for range 2 { // Retry, as a client would after a lost response.
		if err := retryWhileUnavailable(func() error {
			_, err := jobs.Submit(context.Background(), &coordpb.SubmitJob{Name: name, Settings: request})
			return err
		}); err != nil {
			c.t.Fatal(err)
		}
	}
}

// refused submits a job that the coordinator refuses, and returns why.
func (c *cluster) refused(name string, s job.Settings) error {
	c.t.Helper()
	request, err := s.Request()
	if err != nil {
		c.t.Fatal(err)
	}
	jobs := c.jobs()
	err = retryWhileUnavailable(func() error {
		_, err := jobs.Submit(context.Background(), &coordpb.SubmitJob{Name: name, Settings: request})
		return err
	})
	if status.Code(err) != codes.InvalidArgument {
		c.t.Errorf("submit %s: %v, want %v", name, err, codes.InvalidArgument)
	}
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
		if err := retryWhileUnavailable(func() (err error) {
			list, err = jobs.List(context.Background(), &coordpb.ListJobs{Evaluations: true, Names: []string{name}})
			return err
		}); err != nil {
			c.t.Fatal(err)
		}
		if len(list.Jobs) == 1 && list.Jobs[0].Status == want {
			return list.Jobs[0]
		}
		if time.Now().After(deadline) {
			c.t.Fatalf("job %s: %v, want it %s", name, list.Jobs, want)
		}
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
	long, missing, other := settings(), settings(), settings()
	long.Epochs = 10000
	missing.Data = filepath.Join(out, "nowhere")
	other.Seed, other.EvalEvery, other.EvalFirst = 7, 0, true
	c.submit("first", settings())
	if err := c.refused("missing", missing); !contains(err, missing.Data+`" does not exist`) {
		t.Errorf("a job without data: %v, want it refused and the directory named", err)
	}
	missing.Data, missing.Model = "", filepath.Join(out, "no-model")
	if err := c.refused("missing", missing); !contains(err, "model "+missing.Model+": no such file") {
		t.Errorf("a job without a model: %v, want it refused and the directory named", err)
	}
	c.submit("long", long)
	c.submit("waits", settings())
	c.submit("other", other)

	first := c.await("first", "finished")
	if steps := int64(want.Steps); first.StateDigest != want.StateDigest.String() ||
		first.Step != steps || first.TotalSteps != steps {
		t.Errorf("first ended at step %d with state %s, alone at %d with %s",
			first.Step, first.StateDigest, want.Steps, want.StateDigest)
	}
	c.await("long", "running")
	jobs := c.jobs()
	if _, err := jobs.Cancel(context.Background(), &coordpb.CancelJob{Job: "waits"}); err != nil {
		t.Error(err)
	}
	// Stop the coordinator in the middle of a job and start it again, with the same workers.
	step := c.await("long", "running").Step
	testutil.Eventually(t, "three steps", func() bool { return c.await("long", "running").Step >= step+3 })
	c.stop()
	if o := <-c.result; o.err != nil {
		t.Fatalf("stopped: %v", o.err)
	}
	c2 := startQueue(t, 2, out, c.addr)
	before := c2.await("long", "running").Step
	if before < 3 {
		t.Errorf("job continues at step %d, want at least 3", before)
	}
	testutil.Eventually(t, "three more steps", func() bool { return c2.await("long", "running").Step >= before+3 })
	if _, err := c2.jobs().Cancel(context.Background(), &coordpb.CancelJob{Job: "long"}); err != nil {
		t.Error(err)
	}
	c2.await("long", "cancelled")
	c2.await("waits", "cancelled")
	if j := c2.await("other", "finished"); len(j.Evaluations) != 3 || j.Best == nil ||
		!strings.Contains(string(j.Best.Metrics), "accuracy") {
		t.Errorf("job %v, want 3 evaluations and the best", j)
	}
	_, err := c2.jobs().Cancel(context.Background(), &coordpb.CancelJob{Job: "other"})
	if status.Code(err) != codes.FailedPrecondition || !contains(err, "finished") {
		t.Errorf("cancel a finished job: %v", err)
	}
	_, err = c2.jobs().Cancel(context.Background(), &coordpb.CancelJob{Job: "unknown"})
	if status.Code(err) != codes.NotFound {
		t.Errorf("cancel an unknown job: %v", err)
	}
	c2.stop()
	if o := <-c2.result; o.err != nil {
		t.Fatalf("stopped: %v", o.err)
	}
	for _, file := range []string{"adapter.safetensors", "final.safetensors"} {
		a, err := os.ReadFile(filepath.Join(alone.out, file))
		if err != nil {
			t.Fatal(err)
		}
		b, err := os.ReadFile(filepath.Join(out, "first", file))
		if err != nil || !bytes.Equal(a, b) {
			t.Errorf("%s differs: %d bytes from the queue, %d from a single job (%v)", file, len(b), len(a), err)
		}
	}
	if f := readJob(t, filepath.Join(out, "long")); f.Status != "cancelled" {
		t.Errorf("job.json of a cancelled job: %+v", f)
	}
}

func TestSubmitRefuses(t *testing.T) {
	good, err := settings().Request()
	if err != nil {
		t.Fatal(err)
	}
	other := settings()
	other.Seed++
	changed, err := other.Request()
	if err != nil {
		t.Fatal(err)
	}
	c := startQueue(t, 1, t.TempDir(), "")
	c.submit("taken", settings())
	jobs := c.jobs()
	bad := bytes.Replace(good, []byte(`"BatchSize":4`), []byte(`"BatchSize":0`), 1)
	for name, r := range map[string]struct {
		job      string
		settings []byte
		code     codes.Code
		want     string
	}{
		"a path for a name":   {"../x", good, codes.InvalidArgument, `"../x"`},
		"no settings":         {"x", nil, codes.InvalidArgument, "settings"},
		"an unknown setting":  {"x", []byte(`{"Colour":"red"}`), codes.InvalidArgument, "Colour"},
		"a bad setting":       {"x", bad, codes.InvalidArgument, "batch-size"},
		"a name that is used": {"taken", changed, codes.AlreadyExists, "other settings"},
	} {
		_, err := jobs.Submit(context.Background(), &coordpb.SubmitJob{Name: r.job, Settings: r.settings})
		if status.Code(err) != r.code || !contains(err, r.want) {
			t.Errorf("%s: %v, want code %v and %q", name, err, r.code, r.want)
		}
	}
	single := startCoordinator(t, settings(), 1, t.TempDir(), "")
	if err := retryWhileUnavailable(func() error {
		_, err := single.jobs().Submit(context.Background(), &coordpb.SubmitJob{Name: "x", Settings: good})
		return err
	}); status.Code(err) != codes.FailedPrecondition || !contains(err, "queue mode") {
		t.Errorf("submitted to a coordinator of one job: %v", err)
	}
}

// A missing model or unusable files fail only the affected job, even after a restart. Finished jobs
// need neither their data nor their outputs again.
func TestQueuedJobFailsAlone(t *testing.T) {
	out, dir := t.TempDir(), t.TempDir()
	copyOfData := func(name string) job.Settings {
		s := settings()
		s.Data = filepath.Join(dir, name)
		if err := os.CopyFS(s.Data, os.DirFS(smallData)); err != nil {
			t.Fatal(err)
		}
		return s
	}
	pipe, done, long := copyOfData("pipe"), copyOfData("done"), copyOfData("long")
	long.Epochs = 10000
	file := filepath.Join(pipe.Data, "RTE", "train.jsonl")
	if err := errors.Join(os.Remove(file), syscall.Mkfifo(file, 0o600)); err != nil {
		t.Fatal(err)
	}
	theirs := filepath.Join(out, "theirs", "job.json")
	if err := errors.Join(
		os.WriteFile(filepath.Join(out, "blocked"), nil, 0o600),
		os.Mkdir(filepath.Dir(theirs), 0o700),
		os.WriteFile(theirs, []byte(`{"job_id":"another"}`), 0o600),
	); err != nil {
		t.Fatal(err)
	}

	absent := settings()
	absent.Model = filepath.Join(dir, "model")
	if err := os.CopyFS(absent.Model, os.DirFS(tinyModel)); err != nil {
		t.Fatal(err)
	}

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
	if err != nil {
		t.Fatal(err)
	}
	if err := retryWhileUnavailable(func() error {
		_, err := c.jobs().Submit(t.Context(), &coordpb.SubmitJob{Name: "State", Settings: request})
		return err
	}); status.Code(err) != codes.InvalidArgument || !contains(err, "reserved for the state directory") {
		t.Errorf("a job with the name of the log's directory: %v", err)
	}
	c.submit("absent", absent)
	c.submit("pipe", pipe)
	c.submit("theirs", settings())
	c.submit("blocked", settings())
	c.submit("done", done)
	c.submit("long", long)
	c.await("pipe", "failed") // It has overtaken the blocked job.
	list, err := c.jobs().List(t.Context(), &coordpb.ListJobs{Names: []string{"absent"}})
	if err != nil {
		t.Fatal(err)
	}
	if j := list.Jobs[0]; !strings.Contains(j.Reason, "blocked: 1 of 1 workers are incompatible") ||
		!strings.Contains(j.Reason, "model "+absent.Model+": file does not exist") {
		t.Errorf("a job whose model no worker has is waiting because %q", j.Reason)
	}
	if _, err := c.jobs().Cancel(t.Context(), &coordpb.CancelJob{Job: "absent"}); err != nil {
		t.Fatal(err)
	}
	if j := c.await("pipe", "failed"); !strings.Contains(j.Reason, "train.jsonl: it is a named pipe") {
		t.Errorf("a job whose data is a named pipe failed because %q", j.Reason)
	}
	if j := c.await("theirs", "failed"); !strings.Contains(j.Reason, "holds another job's outputs") {
		t.Errorf("a job with the name of another one's outputs failed because %q", j.Reason)
	}
	c.await("blocked", "finished")
	c.await("done", "finished")
	// Outputs are written in job order.
	c.await("long", "running")
	testutil.Eventually(t, "the job's metrics file", func() bool {
		_, err := os.Stat(filepath.Join(out, "long", "metrics.jsonl"))
		return err == nil
	})
	if _, err := os.Stat(filepath.Join(out, "done", "adapter")); err != nil {
		t.Error(err)
	}

	c.stop()
	if o := <-c.result; o.err != nil {
		t.Fatalf("stopped: %v", o.err)
	}
	for _, gone := range []string{done.Data, long.Data, filepath.Join(out, "done")} {
		if err := os.RemoveAll(gone); err != nil {
			t.Fatal(err)
		}
	}
	again := startQueue(t, 1, out, c.addr)
	again.submit("next", settings())
	again.await("next", "finished")
	if j := again.await("long", "queued"); !strings.Contains(j.Reason, "blocked: job long: ") {
		t.Errorf("a job whose data has vanished is waiting because %q", j.Reason)
	}
	if err := os.Rename(copyOfData("restored").Data, long.Data); err != nil {
		t.Fatal(err)
	}
	again.await("long", "running")
	if _, err := os.Stat(filepath.Join(out, "done")); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("outputs that were moved away were recreated: %v", err)
	}
	again.stop()
	if o := <-again.result; o.err != nil {
		t.Fatalf("stopped: %v", o.err)
	}
}

// A queued job and a standalone job reach the same state when they are extended.
func TestExtend(t *testing.T) {
	s, out := settings(), t.TempDir()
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
		if (err == nil) != (steps == 4) {
			t.Fatalf("extend to %d steps: %v", steps, err)
		}
	}
	if j := c.await("short", "finished"); j.Step != 4 || j.StateDigest != want.StateDigest.String() {
		t.Errorf("got state %s at step %d, want %s at step 4", j.StateDigest, j.Step, want.StateDigest)
	}
	c.stop()
	<-c.result

	restarted := startCoordinatorWith(t, s, 1, out, "", func(c *coordinator.Config) { c.Overwrite = true })
	restarted.startWorker("a", nil)
	if got := restarted.finish(); got.Steps != 2 || got.AlreadyDone {
		t.Errorf("overwrite: got %+v, want a new run", got)
	}
}
