package commands_test

import (
	"archive/tar"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/internal/testutil"
)

// This file tests that a command and a directory belong to one job.

// shortJob holds the flags of a job that trains in a moment.
const shortJob = "--task cb --prompt-length 3 --bottleneck 2 --batch-size 1 --max-target-length 2 " +
	"--max-eval-samples 3 --steps 2"

// background is a dpt command that runs until it ends or is stopped.
type background struct {
	output  testutil.Output
	running sync.WaitGroup
	cancel  func()
	code    int
}

// startUntil starts a command, and returns once its output contains want.
func startUntil(t *testing.T, want, command string) *background {
	testutil.Watchdog(t)
	ctx, cancel := context.WithCancel(t.Context())
	b := &background{cancel: cancel}
	root := cmdtest.Root()
	b.running.Go(func() {
		b.code = cli.Run(ctx, root, testutil.Fields(command), cli.IO{Out: &b.output, Err: &b.output})
	})
	t.Cleanup(b.stop)
	testutil.Eventually(t, want+" from dpt "+command, func() bool { return strings.Contains(b.output.String(), want) })
	return b
}

func (b *background) stop() {
	b.cancel()
	b.running.Wait()
}

// assertRefused runs a command that must fail permanently with a message that contains want.
func assertRefused(t *testing.T, want, command string) {
	t.Helper()
	code, _, log := cmdtest.RunExact(t, nil, testutil.Fields(command)...)
	assert.Contains(t, []int{cli.ExitUsage, cli.ExitPermanent}, code, command)
	assert.Contains(t, log, want, command)
}

func TestNoCommandReportsTheResultOfTheNextJobAtItsAddress(t *testing.T) {
	t.Chdir(t.TempDir())
	addr := testutil.FreeAddr(t)
	first := startCoordinator(t, "first", testutil.Fields(shortJob+" --listen "+addr)...)

	followers := map[string]*background{}
	for _, command := range []string{"wait first", "wait --fetch result --coord " + addr, "logs -f first"} {
		followers[command] = startUntil(t, "toy job", command)
	}
	first.stop()
	startFinishedCoordinator(t, testutil.Fields(shortJob+" --listen "+addr)...)

	for command, follower := range followers {
		follower.running.Wait()
		assert.Equal(t, cli.ExitPermanent, follower.code, command)
		assert.Contains(t, follower.output.String(), "belongs to another job", command)
	}
	assert.NoDirExists(t, "result")
}

func TestDisplaysFollowASweepToItsNextRun(t *testing.T) {
	t.Chdir(t.TempDir())
	addr := testutil.FreeAddr(t)
	startUntil(t, "add a worker", "sweep --seeds 1,2 --out grid --listen "+addr+" "+shortJob)
	cmdtest.Await(t, "running", "status", "grid", "1")
	status := startUntil(t, "seed1", "status --watch --coord "+addr)
	dashboard := startUntil(t, "http://", "dashboard --coord "+addr)

	mustFinish(t, []string{"dpt-worker", "--coord", addr}) // Without --stay, it trains only the first run.
	testutil.Eventually(t, "the second run", func() bool { return strings.Contains(status.output.String(), "seed2") })

	testutil.Eventually(t, "the second run's page", func() bool {
		response, err := http.Get(strings.TrimSpace(dashboard.output.String()))
		require.NoError(t, err)
		defer response.Body.Close()
		page, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return strings.Contains(string(page), "seed2")
	})
}

func TestWaitFollowsItsJobThroughAnExtension(t *testing.T) {
	t.Chdir(t.TempDir())
	flags := shortJob + " --listen " + testutil.FreeAddr(t)
	mustFinish(t, testutil.Fields("dpt train --out run "+shortJob))
	c := startCoordinator(t, "run", testutil.Fields(flags+" --resume --steps 3")...)
	wait := startUntil(t, "toy job", "wait run")

	c.stop()
	startCoordinator(t, "run", testutil.Fields(flags+" --resume --steps 4 --stay")...)
	mustFinish(t, []string{"dpt-worker", "--coord", c.addr})
	wait.running.Wait()
	assert.Equal(t, cli.ExitDone, wait.code, wait.output.String())
}

// writeStoppedReplica gives dir the job.json of a replica of the job in other, whose peer was at addr.
func writeStoppedReplica(t *testing.T, dir, other, addr string) {
	var file *run.Run
	testutil.Eventually(t, "job.json", func() bool {
		file, _ = run.Open(other)
		return file != nil
	})
	file.Replicas = []string{addr}
	text, err := json.Marshal(file)
	require.NoError(t, err)
	require.NoError(t, os.Mkdir(dir, 0o700))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "job.json"), text, 0o600))
}

func TestStoppedReplicaChangesOnlyItsOwnJobsTokens(t *testing.T) {
	t.Chdir(t.TempDir())
	flags := testutil.Fields(shortJob + " --listen " + testutil.FreeAddr(t))
	first := startCoordinator(t, "first", flags...)
	writeStoppedReplica(t, "stopped", "first", first.addr)
	cmdtest.MustRun(t, nil, "token", "create", "--out", "stopped")

	first.stop()
	second := startCoordinator(t, "second", flags...)
	cmdtest.Await(t, "running", "status", "second")
	before := second.run("token list")
	assertRefused(t, "belongs to another job", "token create --out stopped")
	assert.Equal(t, before, second.run("token list"))
}

func TestWaitFailsIfItsDirectoryLacksTheResult(t *testing.T) {
	t.Chdir(t.TempDir())
	c := startCoordinator(t, "survivor", testutil.Fields(shortJob+" --stay")...)
	writeStoppedReplica(t, "stopped", "survivor", c.addr)
	mustFinish(t, []string{"dpt-worker", "--coord", c.addr})

	code, _, log := cmdtest.RunExact(t, nil, "wait", "stopped")
	assert.Equal(t, cli.ExitFailed, code)
	assert.Contains(t, log, "stopped lacks the result")

	cmdtest.MustRun(t, nil, "wait", "survivor")
	cmdtest.MustRun(t, nil, "wait", "stopped", "--fetch", "result")
}

func TestDownloadsOfTwoJobsNeverMix(t *testing.T) {
	t.Chdir(t.TempDir())
	first := startFinishedCoordinator(t, testutil.Fields(shortJob)...)
	second := startFinishedCoordinator(t, testutil.Fields(shortJob)...)
	unfinished := startCoordinator(t, "unfinished", testutil.Fields(shortJob)...)
	cmdtest.MustRun(t, nil, "fetch", "--coord", first.addr)

	// The download of a running job has no job.json, and an interrupted one may have none.
	require.NoError(t, os.Remove(filepath.Join("result", "job.json")))
	before := readTree(t, "result")
	assertRefused(t, "holds the files of another job", "fetch --coord "+second.addr)
	assertRefused(t, "holds the files of another job", "wait --fetch result --coord "+unfinished.addr)
	assert.Equal(t, before, readTree(t, "result"))

	cmdtest.MustRun(t, nil, "fetch", "--coord", first.addr)
	assert.FileExists(t, filepath.Join("result", "job.json"))

	archiveDir := func(c *runningCoordinator) string {
		archive := cmdtest.MustRun(t, nil, "fetch", "--coord", c.addr, "--out", "-")
		root, err := tar.NewReader(strings.NewReader(archive)).Next()
		require.NoError(t, err)
		return root.Name
	}
	firstDir := archiveDir(first)
	assert.NotEqual(t, firstDir, archiveDir(second))
	assert.Equal(t, firstDir, archiveDir(first), "a repeated download")
}

func TestNoCommandTakesOneRunForItsSweep(t *testing.T) {
	t.Chdir(t.TempDir())
	addr := testutil.FreeAddr(t)
	startUntil(t, "add a worker", "sweep --seeds 1,2 --out grid --listen "+addr+" "+shortJob)
	cmdtest.Await(t, "running", "status", "grid", "1")
	token, _, _ := strings.Cut(cmdtest.MustRun(t, nil, "token", "list", "--coord", addr), "\t")

	for command, remedy := range map[string]string{
		"wait grid":                                  "use the exit code of dpt sweep",
		"wait --coord " + addr:                       "use the exit code of dpt sweep",
		"fetch --coord " + addr:                      "the runs in its output directory",
		"resume grid":                                "repeating its command",
		"token create --coord " + addr:               "another DPT_SECRET",
		"token revoke " + token + " --coord " + addr: "another DPT_SECRET",
	} {
		assertRefused(t, remedy, command)
	}
	startUntil(t, "toy job", "wait grid 1")

	logs := startUntil(t, "toy job", "logs -f --coord "+addr)
	assert.Contains(t, logs.output.String(), "one run of a sweep")
}
