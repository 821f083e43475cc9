package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/modeltest"
	"github.com/dptune/dpt/worker"
)

func TestReplicasAllHoldTheResult(t *testing.T) {
	s := settings()
	s.Epochs = 8
	prompt, job := reference(t, s)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.startWorkers(4, nil)
	c.start("a", "b", "c")
	c.finish(prompt, job, "a", "b", "c")

	for _, file := range []string{"eval.jsonl", "final.safetensors", "job.json", "metrics.jsonl"} {
		a := readFile(t, c.members["a"].out, file)
		for _, id := range []string{"b", "c"} {
			assert.Equalf(t, readFile(t, c.members[id].out, file), a, "%s of replicas a and %s differ", file, id)
		}
	}

	t.Run("a replica that starts after the end has it too", func(t *testing.T) {
		require.NoError(t, os.RemoveAll(filepath.Join(c.members["b"].out, "adapter.safetensors")))
		c.t = t
		c.start("b", "a")
		awaitFile(t, filepath.Join(c.members["b"].out, "adapter.safetensors"))
		c.start("c") // Otherwise the others would wait for it.
		c.finish(prompt, job, "b")
	})
}

func TestFailoverPreservesResult(t *testing.T) {
	s := longJob()
	prompt, job := longReference(t)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.startHeldWorkers(4, job.Step)
	c.start("a", "b", "c")

	rng := rand.New(rand.NewPCG(1, 2))
	at := ids.Step(0)
	last := ""
	for range 3 {
		at += 2 + ids.Step(rng.IntN(16))
		id := c.leads(last)
		c.awaitStep(id, at)
		c.kill(id)
		last = id
		next := c.leads(id)
		c.awaitStep(next, at+2) // The majority continues.
		c.start(id)             // It restarts with its previous state directory.
	}

	c.finish(prompt, job, "a", "b", "c")
}

func TestDecoderSurvivesTheLossOfAWorkerAndTheLeader(t *testing.T) {
	for name, change := range map[string]func(*job.Settings){
		"input prompt":      func(*job.Settings) {},
		"per-layer prompts": func(s *job.Settings) { s.PromptLayers = adapter.LayersAll },
		"LoRA": func(s *job.Settings) {
			modeltest.SetMethod(&s.Options, adapter.MethodLoRA)
			s.LoRATargets = "q_proj,v_proj"
		},
	} {
		t.Run(name, func(t *testing.T) {
			if name != "LoRA" {
				testutil.Extended(t)
			}

			s := settings()
			s.LR = 0.01
			s.MaxSourceLength = 72
			s.Model = "../../../../model/parity/testdata/decoders/qwen3"

			// Four examples share a start.
			s.Shots = 16
			s.Epochs = 16
			s.BatchSize = 16
			s.MicroBatch = 4
			change(&s)
			prompt, job := reference(t, s)
			c := newReplicaSet(t, s, "a", "b", "c")
			c.change = func(cfg *coordinator.Config) { cfg.Nodes = 3 }
			hold := holdStep(job.Step)
			var addrs []string
			c.startWorkers(2, func(w *worker.Config) {
				hold.apply(w)
				addrs = w.Coordinators
			})
			third := &cluster{t: t}
			t.Cleanup(third.wg.Wait)
			stop, _ := third.startWorker("lost", func(w *worker.Config) {
				hold.apply(w)
				w.Coordinators = addrs
			})
			c.start("a", "b", "c")
			leader := c.leads("")
			c.awaitStep(leader, 3)
			stop()
			c.awaitStep(leader, 6)
			c.kill(leader)
			c.awaitStep(c.leads(leader), 7)
			c.start(leader)
			hold.release()
			c.finish(prompt, job, "a", "b", "c")
		})
	}
}

func TestCleanStopHandsOver(t *testing.T) {
	s := longJob()
	prompt, job := longReference(t)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.startHeldWorkers(2, job.Step)
	c.start("a", "b", "c")
	id := c.leads("")
	c.awaitStep(id, 5)
	c.members[id].stop()
	var stopped *coordinator.StoppedError
	o := c.ended(id)
	require.ErrorAs(t, o.err, &stopped)
	require.GreaterOrEqual(t, stopped.Step, ids.Step(5), "want a StoppedError at step 5 or later")

	next := c.leads(id)
	c.awaitStep(next, 15)
	c.start(id)
	c.finish(prompt, job, "a", "b", "c")
}

func TestMinorityMakesNoProgress(t *testing.T) {
	testutil.Extended(t)
	s := longJob()
	prompt, job := longReference(t)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.startHeldWorkers(2, job.Step)
	c.start("a", "b", "c")
	old := c.leads("")
	c.awaitStep(old, 5)

	c.raftNetwork.setCut(old, true) // partition the leader, which its workers still reach
	cutAt := c.step(old)
	next := c.leads(old)
	c.awaitStep(next, 20) // The majority continues.
	assert.LessOrEqual(t, c.step(old), cutAt+3, "the partitioned leader committed steps")
	c.raftNetwork.setCut(old, false)
	c.awaitStep(old, 25) // It catches up with the other replicas.

	now := c.leads("")
	for id := range c.members {
		c.raftNetwork.setCut(id, true) // no replica has a majority
	}

	status := func() (step ids.Step, hasLeader bool) {
		for _, m := range c.members {
			state := (*m.state.Load())()
			step = max(step, state.Step)
			hasLeader = hasLeader || state.Leader != ""
		}
		return step, hasLeader
	}

	before, _ := status()
	testutil.Eventually(t, "the leader to step down", func() bool { _, hasLeader := status(); return !hasLeader })

	// The next step and the one in the commit window may have been replicated before the partition.
	after, _ := status()
	assert.LessOrEqualf(t, after, before+2,
		"leader %s advanced from step %d to %d without a majority", now, before, after)

	for id := range c.members {
		c.raftNetwork.setCut(id, false)
	}
	c.finish(prompt, job, "a", "b", "c")
}

func TestAllReplicasRestart(t *testing.T) {
	testutil.Extended(t)
	s := longJob()
	prompt, job := longReference(t)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.startHeldWorkers(2, job.Step)
	c.start("a", "b", "c")
	c.awaitStep(c.leads(""), 12)

	for _, id := range []string{"a", "b", "c"} {
		c.raftNetwork.setCut(id, true)
		c.workerNetwork.setCut(id, true)
	}

	for _, id := range []string{"a", "b", "c"} {
		c.kill(id)
	}

	c.mu.Lock()
	c.leader = ""
	c.mu.Unlock()

	c.start("a", "b", "c")
	c.awaitStep(c.leads(""), 13)
	c.finish(prompt, job, "a", "b", "c")
}

func TestCommitEveryFewSteps(t *testing.T) {
	testutil.Extended(t)
	s := longJob()
	prompt, job := longReference(t)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.change = func(cfg *coordinator.Config) { cfg.CommitEvery = 7 }
	c.startHeldWorkers(3, job.Step)
	c.start("a", "b", "c")
	id := c.leads("")
	c.awaitStep(id, 20)
	c.kill(id)
	c.awaitStep(c.leads(id), 50)
	c.start(id)
	c.finish(prompt, job, "a", "b", "c")
}

func TestMembershipChanges(t *testing.T) {
	testutil.Extended(t)
	s := longJob()
	prompt, job := longReference(t)
	c := newReplicaSet(t, s, "a", "b", "c")
	d := c.reserve("d")
	d.join = true
	c.startHeldWorkers(2, job.Step)
	c.start("a", "b", "c")
	c.awaitStep(c.leads(""), 5)
	c.start("d")
	add := func(ctx context.Context, r coordpb.ReplicasClient) (*coordpb.ReplicaList, error) {
		return r.Add(ctx, &coordpb.AddReplica{Replica: &coordpb.Replica{Id: "d", Addr: d.raftAddr}})
	}

	list := c.askLeader(add)
	assert.Len(t, list.Replicas, 4, "replicas after the addition")

	c.awaitStep("d", 10)
	gone := c.leads("") // the leader itself is removed
	list = c.askLeader(func(ctx context.Context, r coordpb.ReplicasClient) (*coordpb.ReplicaList, error) {
		list, err := r.Remove(ctx, &coordpb.RemoveReplica{Id: gone})
		if status.Code(err) == codes.NotFound { // An earlier request removed it, but the response was lost.
			return add(ctx, r) // This is a no-op that returns the members.
		}
		return list, err
	})
	assert.Len(t, list.Replicas, 3, "replicas after the removal")

	if list.Leader != gone { // It was deposed first and may never learn of its removal.
		c.members[gone].stop()
	}
	o := c.ended(gone)
	if list.Leader == gone {
		assert.Truef(t, contains(o.err, "was removed"), "removed replica ended with %v", o.err)
	}

	left := []string{"d"}
	for _, id := range []string{"a", "b", "c"} {
		if id != gone {
			left = append(left, id)
		}
	}
	c.finish(prompt, job, left...)
}

func TestReplicaWithOtherSettingsIsRefused(t *testing.T) {
	s := longJob()
	prompt, job := longReference(t)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.startHeldWorkers(2, job.Step)
	c.start("a", "b", "c")
	c.awaitStep(c.leads(""), 3)
	c.kill("c")
	c.settings.LR = 0.1
	c.settings.Seed = 7
	c.start("c")
	o := c.ended("c")
	assert.Truef(t, contains(o.err, "lr is 0.3, want 0.1", "seed is 42, want 7"),
		"replica with other settings ended with %v, want an error that names lr and seed", o.err)
	assert.ErrorContains(t, o.err, "to start over, give every replica new output and state directories")

	c.settings = s
	c.start("c")
	c.finish(prompt, job, "a", "b", "c")
}

// The other replicas have exited, so this one never has a leader.
func TestRestartedReplicaServesTheFinishedJob(t *testing.T) {
	testutil.Extended(t)
	prompt, job := reference(t, settings())
	c := newReplicaSet(t, settings(), "a", "b", "c")
	c.startWorkers(2, nil)
	c.start("a", "b", "c")
	c.finish(prompt, job, "a", "b", "c")

	c.start("a")
	user, err := client.New(client.Config{Addrs: []string{c.members["a"].workerAddr}, RetryTimeout: time.Minute})
	require.NoError(t, err)
	watched, err := user.Watch(t.Context(), &coordpb.WatchJob{WillFetch: true}, nil)
	require.NoError(t, err)
	assert.Equal(t, "finished", watched.Status)
}

// A replica that was away for thousands of steps has such a gap.
func TestReplicaFillsAGapInItsMetrics(t *testing.T) {
	c := newReplicaSet(t, settings(), "a", "b", "c")
	c.change = func(cfg *coordinator.Config) { cfg.Stay = true }
	c.startWorkers(2, nil)
	c.start("a", "b", "c")
	for id, m := range c.members {
		testutil.Eventually(t, "replica "+id+" has finished", func() bool {
			f, _ := run.Open(m.out)
			return f != nil && f.Finished
		})
	}

	follower := "c"
	if (*c.members[follower].state.Load())().Leads {
		follower = "b"
	}
	c.kill(follower)
	path := filepath.Join(c.members[follower].out, "metrics.jsonl")
	whole := readFile(t, path)
	_, rest, _ := bytes.Cut(whole, []byte("\n"))
	testutil.WriteFile(t, path, rest)

	c.start(follower)
	testutil.Eventually(t, "the gap is filled", func() bool { return bytes.Equal(whole, readFile(t, path)) })
}

// Replicas extend a job as a single coordinator does.
func TestReplicasExtendAFinishedJob(t *testing.T) {
	s := settings()
	longer := s
	longer.Steps = 9
	resume := func(cfg *coordinator.Config) { cfg.Resume = true }

	out := train(t, s, 1)
	alone := startCoordinatorWith(t, longer, 1, out, "", resume)
	alone.startWorkers(1, nil)
	want := alone.finish()
	require.EqualValues(t, 9, want.Steps)

	replicas := []string{"a", "b", "c"}
	c := newReplicaSet(t, s, replicas...)
	var got outcome
	for range 2 {
		c.startWorkers(2, nil)
		c.start(replicas...)
		for _, id := range replicas {
			got = c.ended(id)
			require.NoError(t, got.err, "replica %s", id)
		}
		c.settings = longer
		c.change = resume
	}
	assert.Equal(t, want.StateDigest, got.res.StateDigest)
}

// A longer job could afford a larger sample, so only the log knows that of an extended one.
func TestNewReplicaJoinsAnExtendedJob(t *testing.T) {
	s := settings()
	s.Data = t.TempDir()
	s.Task = "pairs"
	rows := []byte("source,target\n")
	for i := range 3000 {
		rows = fmt.Appendf(rows, "%d,b\n", i)
	}
	testutil.WriteFile(t, filepath.Join(s.Data, "train.csv"), rows)
	testutil.WriteFile(t, filepath.Join(s.Data, "val.csv"), bytes.ReplaceAll(rows, []byte(",b\n"), []byte(",c\n")))
	s.EvalEvery = 0
	s.EvalCount = 10
	s.FitEvalSamples = true

	replicas := []string{"a", "b", "c"}
	c := newReplicaSet(t, s, replicas...)
	c.change = func(cfg *coordinator.Config) { cfg.Resume = true }
	sampleOf := func(id string) (sample int) {
		testutil.Eventually(t, "replica "+id+" has the job", func() bool {
			f, _ := run.Open(c.members[id].out)
			return f != nil && f.Spec.Steps == c.settings.Steps
		})
		return readJob(t, c.members[id].out).Spec.EvalSample
	}

	c.settings.Steps = 10_000
	c.start(replicas...)
	want := sampleOf("a")
	require.Positive(t, want)
	require.Equal(t, want, sampleOf("b"))
	for _, id := range replicas {
		c.kill(id)
	}

	c.settings.Steps = 100_000
	c.start("a", "b")
	assert.Equal(t, want, sampleOf("a"))
	require.NoError(t, os.RemoveAll(c.members["c"].out))
	c.start("c")
	assert.Equal(t, want, sampleOf("c"))
}

// The new machine has the data elsewhere, and its command would be refused as a new job.
func TestNewReplicaNeedsOnlyTheJobsFiles(t *testing.T) {
	s := settings()
	s.Data = t.TempDir()
	s.Task = "pairs"
	s.Shots = 0
	testutil.WriteFile(t, filepath.Join(s.Data, "train.csv"), []byte("source,target\n1,a\n2,b\n3,a\n4,b\n"))
	c := newReplicaSet(t, s, "a", "b", "c")
	c.change = func(cfg *coordinator.Config) { cfg.Choices = run.Choices{"data": filepath.Join(s.Data, "train.csv")} }
	c.start("a", "b", "c")
	for _, m := range c.members {
		awaitFile(t, filepath.Join(m.out, "job.json"))
	}

	c.kill("c")
	require.NoError(t, os.RemoveAll(c.members["c"].out))
	moved := filepath.Join(t.TempDir(), "moved")
	require.NoError(t, os.Rename(s.Data, moved))
	c.change = func(cfg *coordinator.Config) {
		cfg.Choices = run.Choices{"data": filepath.Join(moved, "train.csv")}
		cfg.Resolve = func(context.Context) (job.Settings, error) { return job.Settings{}, errors.New("refused") }
	}
	c.start("c")
	awaitFile(t, filepath.Join(c.members["c"].out, "job.json"))
	assert.Equal(t, moved, readJob(t, c.members["c"].out).Settings.Data)
}

// holdLoading makes a coordinator's job load only after release is called.
func holdLoading() (change func(*coordinator.Config), release func()) {
	released := make(chan struct{})
	return func(cfg *coordinator.Config) {
		cfg.FindModel = func(ctx context.Context, model string) (string, error) {
			select {
			case <-released:
			case <-ctx.Done():
			}
			return model, nil
		}
	}, sync.OnceFunc(func() { close(released) })
}

func TestCoordinatorAnswersWhileLoading(t *testing.T) {
	hold, release := holdLoading()
	c := startCoordinatorWith(t, settings(), 1, t.TempDir(), "", hold)
	testutil.Eventually(t, "clients see the progress", func() bool {
		answer, _ := c.jobs().Status(t.Context(), &coordpb.GetStatus{})
		return strings.HasPrefix(answer.GetCluster().GetWaiting(), "loading the job: ")
	})

	stream, first := openSession(t, c.addr)
	assert.Contains(t, first.GetIdle().GetLoading(), "loading the job: ")
	require.NoError(t, stream.CloseSend())

	c.startWorkers(1, nil)
	release()
	c.finish()
}

func TestLoadingReplicaIsNotReadyAndHandsOver(t *testing.T) {
	c := newReplicaSet(t, settings(), "a", "b", "c")
	c.start("a", "b", "c")
	state := func(id string) (s coordinator.ReplicaState) {
		if read := c.members[id].state.Load(); read != nil {
			s = (*read)()
		}
		return s
	}
	for id := range c.members {
		awaitFile(t, filepath.Join(c.members[id].out, "job.json"))
	}

	// Only c loads the job after the restart, and it starts once another replica leads.
	for id := range c.members {
		c.kill(id)
	}
	hold, release := holdLoading()
	c.change = hold
	c.start("a", "b")
	testutil.Eventually(t, "a cold replica leads", func() bool { return state("a").Leads || state("b").Leads })
	testutil.Eventually(t, "a is not ready", func() bool {
		return strings.HasPrefix(fmt.Sprint(state("a").Waiting), "loading the job")
	})

	c.change = nil
	c.start("c")
	testutil.Eventually(t, "c leads", func() bool { return state("c").Leads })
	release()
	testutil.Eventually(t, "a is ready", func() bool { return state("a").Waiting == nil })
}

func TestReplicaThatAloneCannotLoadBlamesItself(t *testing.T) {
	s := settings()
	c := newReplicaSet(t, s, "a", "b", "c")
	c.start("a", "b")
	c.settings.Data = t.TempDir()
	c.start("c")
	assert.ErrorIs(t, c.ended("c").err, coordinator.ErrOnlyThisReplica)
}

func TestFirstLeaderWithAnotherJobBlamesItself(t *testing.T) {
	prompt, want := reference(t, settings())
	c := newReplicaSet(t, settings(), "a", "b", "c")
	var first string
	elected := make(chan struct{})
	c.change = func(cfg *coordinator.Config) {
		cfg.Resolve = func(ctx context.Context) (job.Settings, error) {
			select {
			case <-elected:
			case <-ctx.Done():
				return job.Settings{}, ctx.Err()
			}
			s := settings()
			if cfg.Replication.ID == first {
				s.Seed++
			}
			return s, nil
		}
	}
	c.startWorkers(2, nil)
	c.start("a", "b", "c")
	first = c.leads("")
	close(elected)
	require.ErrorIs(t, c.ended(first).err, coordinator.ErrOnlyThisReplica)

	c.change = nil
	c.start(first)
	c.finish(prompt, want, "a", "b", "c")
}

func TestJobThatNoReplicaCanLoadIsAtFault(t *testing.T) {
	s := settings()
	s.Data = t.TempDir()
	c := newReplicaSet(t, s, "a", "b", "c")
	c.start("a", "b", "c")

	blamedJob := false // A replica that asks after the others have exited cannot know.
	for id := range c.members {
		err := c.ended(id).err
		require.ErrorAs(t, err, new(*coordinator.LoadError))
		blamedJob = blamedJob || !errors.Is(err, coordinator.ErrOnlyThisReplica)
	}
	assert.True(t, blamedJob)
}
