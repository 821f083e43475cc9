package traincmd

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/worker"
)

func TestDefaultRoots(t *testing.T) {
	dir := t.TempDir()
	for cwd, want := range map[string][]string{dir: {dir}, "/": {}} {
		t.Chdir(cwd)
		got := defaultRoots(true)
		assert.NotNilf(t, got, "in %s", cwd)
		assert.Equalf(t, want, got, "in %s", cwd)
	}
}

func TestQueueRecordsNoJobFlags(t *testing.T) {
	for arg, want := range map[string]bool{"--queue": false, "--local": true} {
		log := cli.DefaultLog()
		cfg, o := defaults()
		cmd, jobFlags := newCommand(&cfg, &o, &log)
		require.NoError(t, cmd.Parse([]string{arg}))
		require.NoError(t, o.check(cmd, jobFlags, &cfg))
		_, got := cfg.Flags["recipe"]
		assert.Equal(t, want, got, arg)
		assert.NotEmpty(t, cfg.Flags["nodes"], arg)
	}
}

func TestPreviousJobsOfAQueue(t *testing.T) {
	out := t.TempDir()
	for name, file := range map[string]string{
		"done": `{"job_id":"done","finished":true}`, "killed": `{"job_id":"killed","status":"running"}`, "bad": "{",
	} {
		require.NoError(t, os.Mkdir(filepath.Join(out, name), 0o755))
		testutil.WriteFile(t, filepath.Join(out, name, "job.json"), []byte(file))
	}
	got := previousJobs(&coordinator.Config{Queue: true, Out: out})
	require.Len(t, got, 1)
	assert.Equal(t, "killed", got[0].Id)
}

// The resumed coordinator has the flags of the first, so the same worker command serves it.
func TestResumeRunOfACoordinator(t *testing.T) {
	testutil.Watchdog(t)
	out := t.TempDir()
	addr := testutil.FreeAddr(t)

	var workers sync.WaitGroup
	defer workers.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	startWorker := func() {
		cfg := worker.Config{Coordinators: []string{addr}, Listener: testutil.Listen(t)}
		workers.Go(func() { _ = worker.Run(ctx, cfg) })
	}

	var output testutil.Output
	startWorker()
	args := strings.Fields("--insecure --task cb --steps 1 --batch-size 1 --prompt-length 2 --eval-every -1")
	require.Zero(t, runCoordinator(ctx, &output, append(args, "--listen", addr, "--out", out)...), &output)
	workers.Wait()

	startWorker()
	require.NoError(t, ResumeRun(ctx, out, ResumeOptions{Steps: 2}, cli.IO{Out: &output, Err: &output}))
	assert.Contains(t, output.String(), "Done: step 2")
}
