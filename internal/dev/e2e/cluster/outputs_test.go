package cluster

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

func clientOf(t *testing.T, addr string) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Addrs: []string{addr}, RetryTimeout: hangTimeout})
	require.NoError(t, err)
	return c
}

func TestFetchOfARunningJobGetsTheBestAdapterSoFar(t *testing.T) {
	testutil.Extended(t)
	long := settings()
	long.Epochs = 100_000
	long.EvalEvery = 2
	long.EvalFirst = false
	long.EvalUntuned = false
	c := startCoordinator(t, long, 1, t.TempDir(), "")
	user := clientOf(t, c.addr)

	awaitFile(t, filepath.Join(c.out, adapter.FileName))
	_, err := user.Fetch(t.Context(), t.TempDir(), nil)
	assert.ErrorContains(t, err, "no trained adapter yet")

	stop, ended := c.startWorker("a", nil)
	testutil.Eventually(t, "an adapter", func() bool { return readJob(t, c.out).AdapterStep > 0 })
	stop()
	assert.ErrorIs(t, <-ended, context.Canceled)

	dir := t.TempDir()
	testutil.Eventually(t, "the adapter of the last evaluation", func() bool {
		fetched, err := user.Fetch(t.Context(), dir, nil)
		isCurrent := err == nil && bytes.Equal(readFile(t, c.out, adapter.FileName), readFile(t, dir, adapter.FileName))
		return isCurrent && fetched.Interim
	})

	earlier := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(earlier, "job.json"), []byte("{}"), 0o644))
	_, err = user.Fetch(t.Context(), earlier, nil)
	assert.ErrorContains(t, err, "would not describe its new adapter")
	assert.NoFileExists(t, filepath.Join(earlier, adapter.FileName))
}

func TestFetchFindsTheReplicaWithTheResult(t *testing.T) {
	testutil.Extended(t)
	c := newReplicaSet(t, settings(), "a", "b", "c")
	var recorded sync.WaitGroup
	recorded.Add(len(c.members))
	c.change = func(cfg *coordinator.Config) {
		cfg.Stay = true
		cfg.Observer.Staying = func(*coordinator.Result, error) { recorded.Done() }
	}
	c.start("a", "b", "c")
	c.startWorkers(2, nil)
	user := clientOf(t, c.members["a"].workerAddr)
	recorded.Wait()

	leader := c.leads("")
	var followers []string
	for id, m := range c.members {
		if id != leader {
			followers = append(followers, m.out)
		}
	}
	require.NoError(t, os.Remove(filepath.Join(c.members[leader].out, adapter.FileName)))
	require.NoError(t, os.Remove(filepath.Join(followers[0], adapter.FileName)))

	dir := t.TempDir()
	_, err := user.Fetch(t.Context(), dir, nil)
	require.NoError(t, err)
	assert.Equal(t, readFile(t, followers[1], adapter.FileName), readFile(t, dir, adapter.FileName))

	require.NoError(t, os.Remove(filepath.Join(followers[1], "dpt_run_files.json")))
	_, err = user.Fetch(t.Context(), t.TempDir(), nil)
	assert.Equal(t, codes.NotFound, status.Code(err), "no replica can deliver the result")
}
