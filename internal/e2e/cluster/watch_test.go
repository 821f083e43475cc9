package cluster

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"io"
	"path/filepath"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/worker"
)

// watch collects a coordinator's updates until the stream ends, and passes each to seen.
func (c *cluster) watch(m *coordpb.WatchJob, seen func(*coordpb.JobUpdate)) (all *coordpb.JobUpdate, err error) {
	c.t.Helper()
	var stream coordpb.Jobs_WatchClient
	var u *coordpb.JobUpdate
	err = retryWhileUnavailable(func() (err error) {
		if stream, err = c.jobs().Watch(context.Background(), m); err == nil {
			u, err = stream.Recv()
		}
		return err
	})
	all = &coordpb.JobUpdate{}
	for ; err == nil; u, err = stream.Recv() {
		if u.Job != nil {
			all.Job = u.Job
		}
		if u.Cluster != nil {
			all.Cluster = u.Cluster
		}
		all.Steps = append(all.Steps, u.Steps...)
		all.Evaluations = append(all.Evaluations, u.Evaluations...)
		all.Events = append(all.Events, u.Events...)
		if seen != nil {
			seen(u)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return all, err
}

// decodeLines reads a file of JSON lines.
func decodeLines[T any](t *testing.T, parts ...string) (list []T) {
	t.Helper()
	for line := range bytes.Lines(readFile(t, parts...)) {
		var v T
		if err := json.Unmarshal(line, &v); err != nil {
			t.Fatal(err)
		}
		list = append(list, v)
	}
	return list
}

// A watcher that follows a whole job receives exactly what the output files contain.
func TestWatchMatchesOutputFiles(t *testing.T) {
	s := settings()
	s.Epochs, s.EvalEvery, s.EvalFirst = 4, 6, true
	c := startCoordinator(t, s, 2, t.TempDir(), "")
	var waiting, working, spec string

	// Delay the workers until the watcher has seen them, or the job might end between two updates.
	seen, markSeen := context.WithCancel(t.Context())
	defer markSeen()
	dawdle := func(point string) {
		if point == worker.BeforeReduce {
			select {
			case <-seen.Done():
			case <-time.After(time.Second):
			}
		}
	}
	all, err := c.watch(&coordpb.WatchJob{IntervalMs: 50}, func(u *coordpb.JobUpdate) {
		if text := u.Cluster.GetWaiting(); text != "" && waiting == "" {
			waiting = text
			c.startWorkers(2, func(cfg *worker.Config) { cfg.Mark = dawdle })
		}
		spec += string(u.Job.GetSpec())
		for _, w := range u.Cluster.GetWorkers() {
			if w.State == "working" && w.Speed > 0 && (w.Memory > 0 || runtime.GOOS != "linux") && w.LagSeconds >= 0 {
				working = w.Engine
				markSeen()
			}
		}
	})
	if err != nil {
		t.Fatalf("the stream ended with %v, want the end of the job", err)
	}

	// The stream ends after the output files are written.
	steps := decodeLines[outputs.StepLine](t, c.out, "metrics.jsonl")
	if len(all.Steps) != len(steps) {
		t.Fatalf("received %d steps, metrics.jsonl has %d", len(all.Steps), len(steps))
	}
	for i, l := range steps {
		got := all.Steps[i]
		streamed := outputs.StepLine{
			Step: got.Step, Epoch: got.Epoch, Loss: got.Loss, LR: got.LearningRate, GradNorm: got.GradNorm,
			TokensPerSec: got.TokensPerSecond, Seconds: got.Seconds, Generation: got.Generation,
			Workers: int(got.Workers), StateDigest: l.StateDigest,
		}
		l.Examples = nil
		if a, b := mustJSON(t, streamed), mustJSON(t, l); a != b {
			t.Errorf("got %s\nwant %s", a, b)
		}
	}
	evaluations := decodeLines[outputs.EvalLine](t, c.out, "eval.jsonl")
	if len(all.Evaluations) != len(evaluations) || len(evaluations) < 2 {
		t.Fatalf("received %d evaluations, eval.jsonl has %d, want at least 2", len(all.Evaluations), len(evaluations))
	}
	for i, l := range evaluations {
		if e := all.Evaluations[i]; e.Step != l.Step || e.Loss != l.Loss || e.Score != l.Score ||
			string(e.Metrics) != string(l.Metrics) || e.Examples != l.Examples || e.Seconds != l.Seconds {
			t.Errorf("got evaluation %v, want %+v", e, l)
		}
	}
	file := outputs.JobFile{}
	if err := json.Unmarshal(readFile(t, c.out, "job.json"), &file); err != nil {
		t.Fatal(err)
	}
	if j := all.Job; j.Status != file.Status || j.Step != file.Step || j.StateDigest != file.StateDigest ||
		j.Best.Score != file.BestScore || j.Best.Step != file.AdapterStep {
		t.Errorf("got job %v, want %+v", j, file)
	}
	readFile(t, c.out, "adapter.safetensors")

	if want := "waiting for 2 workers; start one with dpt-worker --coord " + c.addr; waiting != want {
		t.Errorf("got status %q, want %q", waiting, want)
	}
	if !json.Valid([]byte(spec)) {
		t.Errorf("got settings %q, want one JSON object", spec)
	}
	if working == "" {
		t.Error("no update has an active worker with its speed")
	}
	// Under heavy load, a worker may disconnect and rejoin.
	connected, started := 0, false
	for _, e := range all.Events {
		switch e.Kind {
		case "joined":
			connected++
		case "left":
			connected--
		case "started":
			if !started && connected != 2 {
				t.Errorf("the first generation started with %d workers, want 2: %v", connected, all.Events)
			}
			started = true
		}
	}
	if !started {
		t.Errorf("got events %v, want the start of a generation", all.Events)
	}
	c.finish()
}

func mustJSON(t *testing.T, v any) string {
	t.Helper()
	data, err := json.Marshal(v)
	if err != nil {
		t.Fatal(err)
	}
	return string(data)
}

// Watchers can follow queued, running and canceled jobs, and get an error for unknown ones.
func TestWatchersOfAQueue(t *testing.T) {
	c := startQueue(t, 1, t.TempDir(), "")
	long := settings()
	long.Epochs = 100_000
	c.submit("first", settings())
	c.submit("long", long)
	c.submit("waits", settings())
	if _, err := c.watch(&coordpb.WatchJob{Job: "other"}, nil); status.Code(err) != codes.NotFound {
		t.Errorf("watch an unknown job: %v, want %v", err, codes.NotFound)
	}
	jobs := c.jobs()

	// Each concurrent watcher sees the whole job.
	const watchers, most = 50, 50 << 20
	before := memoryInUse()
	var looking, watching sync.WaitGroup
	looking.Add(watchers)
	for range watchers {
		watching.Go(func() {
			look := sync.OnceFunc(looking.Done)
			all, err := c.watch(&coordpb.WatchJob{Job: "first"}, func(*coordpb.JobUpdate) { look() })
			look()
			if err != nil || all.Job.GetStatus() != "finished" || len(all.Steps) != int(all.Job.TotalSteps) {
				t.Errorf("a watcher received %d steps and %v, %v; want the whole job", len(all.Steps), all.Job, err)
			}
		})
	}
	looking.Wait()
	if used := memoryInUse(); used > before+most {
		t.Errorf("%d watchers take %d bytes, want at most %d", watchers, used-before, most)
	}
	c.startWorker("a", nil)
	watching.Wait()
	c.checkFiles("first")

	cancelled := false // Earlier updates may still arrive.
	all, err := c.watch(&coordpb.WatchJob{Job: "long", AfterStep: 5, IntervalMs: 50}, func(u *coordpb.JobUpdate) {
		if u.Job.GetStatus() == "running" && u.Job.Step > 20 && !cancelled {
			cancelled = true
			if _, err := c.readJobFile("long", "job.json", 0); status.Code(err) != codes.Aborted {
				t.Errorf("a file of a job that runs: %v, want %v", err, codes.Aborted)
			}
			for _, name := range []string{"waits", "long"} {
				// The second watch starts after the job has ended.
				_, _ = jobs.Cancel(context.Background(), &coordpb.CancelJob{Job: name})
			}
		}
	})
	if err != nil || all.Job.GetStatus() != "cancelled" || all.Steps[0].Step != 6 {
		t.Errorf("watch a job that is cancelled: %v, %v, steps from %v", err, all.Job, all.Steps[0])
	}
	all, err = c.watch(&coordpb.WatchJob{Job: "waits"}, nil)
	if err != nil || all.Job.GetStatus() != "cancelled" || len(all.Steps) > 0 {
		t.Errorf("watch a job that never ran: %v, %v", err, all)
	}

	part, err := jobs.Steps(context.Background(), &coordpb.ListSteps{Job: "long", After: 2, Through: 12, Points: 5})
	n := len(part.GetSteps())
	if err != nil || n < 3 || n > 5 || part.Steps[0].Step != 3 || part.Steps[n-1].Step != 12 {
		t.Errorf("steps 3 to 12 on 5 points: %v, %v", part, err)
	}
	if entries, err := filepath.Glob(filepath.Join(c.out, "waits")); err != nil || len(entries) > 0 {
		t.Errorf("a job that never ran has %v, %v", entries, err)
	}
	c.stop()
	if o := <-c.result; o.err != nil {
		t.Error(o.err)
	}
}

// checkFiles downloads the files of an ended job and compares them with the coordinator's.
func (c *cluster) checkFiles(name string) {
	c.t.Helper()
	jobs, dir := c.jobs(), filepath.Join(c.out, name)
	stream, err := jobs.Files(context.Background(), &coordpb.ListFiles{Job: name})
	seen := map[string]bool{}
	for err == nil {
		var f *coordpb.JobFile
		if f, err = stream.Recv(); err != nil {
			break
		}
		seen[f.Path] = true
		want := readFile(c.t, dir, filepath.FromSlash(f.Path))
		if sum := sha256.Sum256(want); f.Size != int64(len(want)) || !bytes.Equal(f.Sha256, sum[:]) {
			c.t.Errorf("%s has %d bytes with digest %x, want %d with %x", f.Path, f.Size, f.Sha256, len(want), sum)
		}
		offset := f.Size / 2
		got, err := c.readJobFile(name, f.Path, offset)
		if err != nil || !bytes.Equal(got, want[offset:]) {
			c.t.Errorf("%s from byte %d on: %d bytes, %v; want %d", f.Path, offset, len(got), err, f.Size-offset)
		}
	}
	if !errors.Is(err, io.EOF) {
		c.t.Errorf("the list of files ended with %v", err)
	}
	for _, want := range []string{"adapter.safetensors", "adapter/adapter_config.json", "metrics.jsonl", "job.json"} {
		if !seen[want] {
			c.t.Errorf("found files %v, want %s among them", seen, want)
		}
	}
	for _, path := range []string{"other", "../first/job.json", "/etc/passwd", "adapter", ""} {
		if _, err := c.readJobFile(name, path, 0); status.Code(err) != codes.NotFound {
			c.t.Errorf("read %q: %v, want %v", path, err, codes.NotFound)
		}
	}
}

func (c *cluster) readJobFile(job, path string, offset int64) (data []byte, err error) {
	m := &coordpb.ReadJobFile{Job: job, Path: path, Offset: offset}
	stream, err := c.jobs().ReadFile(context.Background(), m)
	for err == nil {
		var piece *coordpb.FileChunk
		if piece, err = stream.Recv(); err == nil {
			data = append(data, piece.Data...)
		}
	}
	if errors.Is(err, io.EOF) {
		err = nil
	}
	return data, err
}

func memoryInUse() uint64 {
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapInuse + m.StackInuse
}

// The in-process client works on the leader and on followers.
func TestEveryReplicaShowsTheJob(t *testing.T) {
	s := settings()
	s.Epochs = 8
	c := newReplicaSet(t, s, "a", "b", "c")
	var watching sync.WaitGroup
	t.Cleanup(watching.Wait)
	c.change = func(cfg *coordinator.Config) {
		id := cfg.Replication.ID
		cfg.Jobs = func(jobs coordpb.JobsClient) {
			watching.Go(func() {
				var step int64
				var job *coordpb.Job
				err := retryWhileUnavailable(func() error {
					stream, err := jobs.Watch(context.Background(), &coordpb.WatchJob{AfterStep: step})
					for err == nil {
						var u *coordpb.JobUpdate
						if u, err = stream.Recv(); err != nil {
							break
						}
						if u.Job != nil {
							job = u.Job
						}
						for _, l := range u.Steps {
							if step++; l.Step != step {
								t.Errorf("replica %s shows step %d, want %d", id, l.Step, step)
							}
						}
					}
					return err
				})
				// A follower may exit before the leader's stream is complete.
				if job == nil || step < 1 || !errors.Is(err, io.EOF) && status.Code(err) != codes.Canceled {
					t.Errorf("replica %s shows %d steps of job %v, and then %v", id, step, job, err)
				}
			})
		}
	}
	c.start("a", "b", "c")
	c.startWorkers(2, nil)
	for _, id := range []string{"a", "b", "c"} {
		if o := c.ended(id); o.err != nil {
			t.Errorf("replica %s: %v", id, o.err)
		}
	}
}

// Progress includes the steps that await a commit. Their plans must not overflow any queue.
func TestProgressBetweenCommits(t *testing.T) {
	s := settings()
	s.Steps, s.EvalEvery, s.BatchSize, s.MicroBatch = 80, -1, 1, 1
	c := startCoordinatorWith(t, s, 1, t.TempDir(), "", func(cfg *coordinator.Config) { cfg.CommitEvery = 80 })
	seen, markSeen := context.WithCancel(t.Context())
	defer markSeen()
	var steps atomic.Int32
	c.startWorkers(1, func(cfg *worker.Config) {
		cfg.Mark = func(point string) {
			if point == worker.BeforeReduce && steps.Add(1) == 4 {
				<-seen.Done()
			}
		}
	})
	all, err := c.watch(&coordpb.WatchJob{IntervalMs: 50}, func(u *coordpb.JobUpdate) {
		if u.Job.Progress() != 3 || seen.Err() != nil {
			return
		}
		defer markSeen()
		list, err := c.jobs().List(t.Context(), &coordpb.ListJobs{})
		if err != nil {
			t.Error(err)
		} else if j := list.Jobs[0]; j.Step != 0 || j.Last.GetStep() != 3 || j.Last.Loss <= 0 || j.SecondsLeft <= 0 {
			t.Errorf("got %v, want no committed step, and the loss and the estimate of step 3", j)
		}
	})
	if err != nil || all.Job.Progress() != 80 || all.Job.Computed != nil || all.Steps[79].Generation != 1 {
		t.Errorf("got %v, %v; want 80 steps committed by the first generation", all.Job, err)
	}
}
