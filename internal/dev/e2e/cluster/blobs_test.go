package cluster

import (
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/ids"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/testutil"
)

// These tests store every trainer state as a blob.

// statesAsBlobs makes every trainer state a blob.
func statesAsBlobs(cfg *coordinator.Config) { cfg.Storage.Inline = 1 }

// historyWithBlobs returns the history of an undisturbed run, which depends on how its states are stored.
func historyWithBlobs(t *testing.T, s job.Settings) string {
	c := startCoordinatorWith(t, s, 1, t.TempDir(), "", statesAsBlobs)
	c.startWorker("alone", nil)
	c.finish()
	return readJob(t, c.out).HistoryDigest
}

// blobsOf returns the names of the files among the blobs in a job's data directory.
func blobsOf(t *testing.T, out string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(filepath.Join(out, "state", "blobs"))
	if err != nil {
		require.ErrorIs(t, err, os.ErrNotExist)
	}

	for _, e := range entries {
		names = append(names, e.Name())
	}
	return names
}

// With worker churn and a coordinator restart, blob states give the same result as inline states.
func TestLargeStatesPreserveResult(t *testing.T) {
	testutil.Extended(t)
	s := settings()

	// With this rate, the best step is not the last.
	s.Epochs = 5
	s.EvalEvery = 4
	s.LR = 1
	prompt, job := reference(t, s)
	job.HistoryDigest = historyWithBlobs(t, s)
	out := t.TempDir()
	c := startCoordinatorWith(t, s, 2, out, "", statesAsBlobs)
	hold := holdStep(job.Step)
	stop, lost := c.startWorker("lost", hold.apply)
	c.startWorker("stays", hold.apply)
	c.awaitStep(3)
	stop()
	assert.ErrorIs(t, <-lost, context.Canceled)
	c.awaitStep(6)
	c.startWorker("late", hold.apply)
	c.awaitStep(8)
	c.stop()
	o := <-c.result
	hold.release()
	var stopped *coordinator.StoppedError
	require.ErrorAs(t, o.err, &stopped)
	require.GreaterOrEqual(t, stopped.Step, ids.Step(8), "want a StoppedError at step 8 or later")

	torn := filepath.Join(out, "state", "blobs", strings.Repeat("0", 64)+".7.tmp")
	require.NoError(t, os.WriteFile(torn, []byte("torn"), 0o644))
	next := startCoordinatorWith(t, s, 2, out, c.addr, statesAsBlobs)
	next.finish()
	next.mustEqual(prompt, job)
	assert.NotEqual(t, job.Step, job.AdapterStep,
		"the best state is the last: the test does not show whether it is kept")

	got := readJob(t, out)
	names := blobsOf(t, out)
	require.Len(t, names, 2)
	assert.Falsef(t, names[0] != got.StateDigest && names[1] != got.StateDigest,
		"files %v are left, %s", names, got.StateDigest)

	t.Run("a corrupt blob is named", func(t *testing.T) {
		half := t.TempDir()
		c := startCoordinatorWith(t, s, 1, half, "", statesAsBlobs)
		hold := holdStep(job.Step)
		c.startWorker("a", hold.apply)
		c.awaitStep(5)
		c.stop()
		<-c.result

		for _, name := range blobsOf(t, half) {
			path := filepath.Join(half, "state", "blobs", name)
			data := readFile(t, path)
			data[len(data)/2] ^= 1
			require.NoError(t, os.WriteFile(path, data, 0o644))
		}

		again := startCoordinatorWith(t, s, 1, half, c.addr, statesAsBlobs)
		o := <-again.result
		assert.Truef(t, contains(o.err, "is missing or corrupt in "+filepath.Join(half, "state", "blobs")),
			"error %v, want one that says where a trainer state is missing", o.err)
	})

	t.Run("a disk that cannot store blobs", func(t *testing.T) {
		full := t.TempDir()
		require.NoError(t, os.MkdirAll(filepath.Join(full, "state"), 0o755))
		c := startCoordinatorWith(t, s, 1, full, "", statesAsBlobs)
		hold := holdStep(job.Step)
		c.startWorker("a", hold.apply)
		c.awaitStep(2)
		c.stop()
		<-c.result
		dir := filepath.Join(full, "state", "blobs")
		require.NoError(t, os.RemoveAll(dir))
		require.NoError(t, os.WriteFile(dir, nil, 0o644))

		again := startCoordinatorWith(t, s, 1, full, c.addr, statesAsBlobs)
		o := <-again.result
		assert.Truef(t, contains(o.err, dir), "error %v, want one that names %s", o.err, dir)
	})
}

// All replicas match the reference run after failovers and the loss of one replica's blobs.
func TestLargeStatesSurviveLeaders(t *testing.T) {
	testutil.Extended(t)
	s := longJob()
	prompt, job := longReference(t)
	job.HistoryDigest = historyWithBlobs(t, s)
	c := newReplicaSet(t, s, "a", "b", "c")
	c.change = statesAsBlobs
	c.startHeldWorkers(3, job.Step)
	c.start("a", "b", "c")

	rng := rand.New(rand.NewPCG(3, 4))
	at := ids.Step(0)
	last := ""
	for range 2 {
		at += 2 + ids.Step(rng.IntN(12))
		id := c.leads(last)
		c.awaitStep(id, at)
		c.kill(id)
		last = id
		next := c.leads(id)
		c.awaitStep(next, at+2)
		require.NoError(t, os.RemoveAll(filepath.Join(c.members[id].out, "state", "blobs")))
		c.start(id) // It restarts without its trainer states.
	}

	c.finish(prompt, job, "a", "b", "c")
}

func TestOnlyTheBlobOfTheResultRemains(t *testing.T) {
	c := startCoordinatorWith(t, settings(), 1, t.TempDir(), "", func(cfg *coordinator.Config) {
		coordinatorStays(cfg)
		statesAsBlobs(cfg)
	})
	c.startWorker("a", nil)

	want := []string{c.await(coordpb.StatusFinished).StateDigest}
	testutil.Eventually(t, "blob garbage collection", func() bool { return slices.Equal(blobsOf(t, c.out), want) })
}
