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
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/model/adapter"
)

func clientOf(t *testing.T, addr string) *client.Client {
	t.Helper()
	c, err := client.New(client.Config{Addrs: []string{addr}, RetryTimeout: hangTimeout})
	require.NoError(t, err)
	return c
}

func TestFullVolumeBlocksOnlyTheJobs(t *testing.T) {
	testutil.Extended(t)
	const size = 10 << 30
	var used atomic.Int64
	c := startCoordinatorWith(t, job.Settings{}, 1, t.TempDir(), "", func(cfg *coordinator.Config) {
		cfg.Queue = true
		cfg.Storage.SpaceOf = func(string) (fsutil.Space, bool) {
			return fsutil.Space{Free: size - used.Load(), Size: size}, true
		}
	})
	user := clientOf(t, c.addr)
	long := settings()
	long.Epochs = 100_000
	long.EvalEvery = 2
	long.EvalFirst = false
	c.submit("long", long)
	c.submit("next", settings())

	awaitFile(t, filepath.Join(c.out, "long", adapter.FileName))
	_, err := user.Fetch(t.Context(), "long", t.TempDir(), nil)
	assert.ErrorContains(t, err, "no trained adapter yet")

	c.startWorker("a", nil)
	testutil.Eventually(t, "an adapter", func() bool {
		return readJob(t, filepath.Join(c.out, "long")).AdapterStep > 0
	})
	used.Store(size - 1<<20)
	for name, state := range map[string]string{"long": "running", "next": "queued"} {
		testutil.Eventually(t, name+" to be blocked", func() bool {
			return strings.Contains(c.await(name, state).Reason, "no space left")
		})
	}

	dir := t.TempDir()
	fetched, err := user.Fetch(t.Context(), "long", dir, nil)
	require.NoError(t, err)
	assert.True(t, fetched.Interim)
	assert.Equal(t, readFile(t, c.out, "long", adapter.FileName), readFile(t, dir, adapter.FileName))

	earlier := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(earlier, "job.json"), []byte("{}"), 0o644))
	_, err = user.Fetch(t.Context(), "long", earlier, nil)
	assert.ErrorContains(t, err, "would not describe its new adapter")
	assert.NoFileExists(t, filepath.Join(earlier, adapter.FileName))

	_, err = user.Cancel(t.Context(), "next")
	require.NoError(t, err)

	blockedAt := c.await("long", "running").Step
	used.Store(0)
	testutil.Eventually(t, "another step", func() bool { return c.await("long", "running").Step > blockedAt })
	canceled, err := user.Cancel(t.Context(), "long")
	require.NoError(t, err)

	fetched, err = user.Fetch(t.Context(), "long", dir, nil)
	require.NoError(t, err)
	assert.False(t, fetched.Interim)
	assert.Len(t, decodeLines[struct{}](t, dir, "metrics.jsonl"), int(canceled.Step))
	c.stop()
	assert.NoError(t, (<-c.result).err)
}

func TestFetchFindsTheReplicaWithTheResult(t *testing.T) {
	testutil.Extended(t)
	c := newReplicaSet(t, job.Settings{}, "a", "b", "c")
	c.change = func(cfg *coordinator.Config) { cfg.Queue = true }
	c.start("a", "b", "c")
	c.startWorkers(2, nil)
	user := clientOf(t, c.members["a"].workerAddr)
	_, err := user.Submit(t.Context(), "job", settings())
	require.NoError(t, err)

	leader := c.leads("")
	var followers []string
	for id, m := range c.members {
		awaitFile(t, filepath.Join(m.out, "state", "recorded.json"))
		if id != leader {
			followers = append(followers, filepath.Join(m.out, "job"))
		}
	}
	require.NoError(t, os.RemoveAll(filepath.Join(c.members[leader].out, "job")))
	require.NoError(t, os.Remove(filepath.Join(followers[0], adapter.FileName)))

	dir := t.TempDir()
	testutil.Eventually(t, "the holder to be ready", func() bool {
		_, err = user.Fetch(t.Context(), "job", dir, nil)
		return status.Code(err) != codes.Aborted
	})
	require.NoError(t, err)
	assert.Equal(t, readFile(t, followers[1], adapter.FileName), readFile(t, dir, adapter.FileName))

	require.NoError(t, os.Remove(filepath.Join(followers[1], "dpt_run_files.json")))
	_, err = user.Fetch(t.Context(), "job", t.TempDir(), nil)
	assert.Equal(t, codes.NotFound, status.Code(err), "no replica can deliver the result")
}
