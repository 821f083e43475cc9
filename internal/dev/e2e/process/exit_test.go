package process

import (
	"net/http"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestExitCodesOfAnUnattendedJob(t *testing.T) {
	t.Parallel()
	out := filepath.Join(t.TempDir(), "run")
	job := smallJob(out, "--listen", "127.0.0.1:0", "--steps", "1000000")

	abandoned := start(t, "dpt-coord", append(job, "--wait-timeout", "1s")...)
	abandoned.mustEnd(3)
	assert.Contains(t, abandoned.stderr.String(), "gave up after 1s: waiting for 1 worker")

	coordinator := start(t, "dpt-coord", job...)
	addr := workerAddrOf(t, coordinator)
	evicted := start(t, "dpt-worker", "--coord", addr)
	awaitLines(t, filepath.Join(out, "metrics.jsonl"), 1)
	start(t, "dpt-worker", "--coord", addr, "--model", t.TempDir()).mustEnd(4)
	for _, p := range []*process{evicted, coordinator} {
		require.NoError(t, p.Process.Signal(syscall.SIGTERM))
		p.mustEnd(1)
	}
}

func TestWorkerGivesUp(t *testing.T) {
	t.Parallel()
	token := start(t, "dpt", "token", "generate")
	token.mustEnd(0)

	for name, flags := range map[string][]string{
		"local credentials": {"--coord", "127.0.0.1:1"},
		"no TLS":            {"--coord", "127.0.0.1:1", "--insecure"},
		"a token":           {"--coord", "127.0.0.1:1", "--token", strings.TrimSpace(token.stdout.String())},
		"an unknown name":   {"--coord", "coordinator.invalid:7070", "--insecure"},
	} {
		w := start(t, "dpt-worker", append(flags, "--wait-timeout", "200ms")...)
		w.mustEnd(4)
		assert.Contains(t, w.stderr.String(), "no coordinator was available", name)
	}
}

func TestWorkerIsHealthyBeforeItHasACertificate(t *testing.T) {
	t.Parallel()
	token := start(t, "dpt", "token", "generate")
	token.mustEnd(0)
	w := start(t, "dpt-worker", "--coord", "127.0.0.1:1", "--token", strings.TrimSpace(token.stdout.String()),
		"--http", "127.0.0.1:0")
	addr := httpAddrOf(t, w)

	for path, want := range map[string]int{"/healthz": http.StatusOK, "/readyz": http.StatusServiceUnavailable} {
		response, err := http.Get(addr + path)
		require.NoError(t, err)
		require.NoError(t, response.Body.Close())
		assert.Equal(t, want, response.StatusCode, path)
	}
}

func TestWaitGivesUp(t *testing.T) {
	t.Parallel()
	start(t, "dpt", "wait", "--coord", "127.0.0.1:1", "--wait-timeout", "200ms").mustEnd(1)
}

func TestCrashAsksForARestart(t *testing.T) {
	t.Parallel()
	coord := start(t, "dpt-coord", smallJob(t.TempDir(), "--log-format", "json", "--listen", "127.0.0.1:0")...)
	workerAddrOf(t, coord)
	require.NoError(t, coord.Process.Signal(syscall.SIGBUS))
	assert.NotContains(t, []int{0, 2, 3}, coord.wait())
}

func TestWaitWaitsForTheCoordinator(t *testing.T) {
	t.Parallel()
	wait := start(t, "dpt", "wait", "--coord", "127.0.0.1:1", "--insecure")
	require.True(t, wait.stderr.Await("retrying"), wait.stderr.String())
}
