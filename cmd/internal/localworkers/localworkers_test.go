package localworkers

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/testutil"
	"github.com/dptune/dpt/worker"
)

// As a worker subprocess, the test binary prints its arguments and fails.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == Command {
		fmt.Fprintln(os.Stderr, strings.Join(os.Args[2:], " "))
		os.Exit(1)
	}
	testutil.Main(m)
}

func TestOutputIsDiscardedAfterInterrupt(t *testing.T) {
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	var stderr testutil.Output
	run := Runner(interrupted, 1, &Devices{gpus: 1}, security.Credentials{}, cli.DefaultLog(), &stderr)
	err := run(t.Context(), 0, "host:7")
	assert.Error(t, err)
	assert.Empty(t, stderr.String(), "want the crash and no output")
}

func TestWorkersRunThisProgramAfterAnUpgrade(t *testing.T) {
	self, err := os.Executable()
	require.NoError(t, err)
	assert.Equal(t, self, runningProgram(self))

	if runtime.GOOS != "linux" {
		t.Skip("only Linux keeps a link to a replaced program")
	}
	upgraded := filepath.Join(t.TempDir(), "dpt")
	assert.Equal(t, "/proc/self/exe", runningProgram(upgraded), "the program was removed")
	testutil.WriteFile(t, upgraded, nil)
	assert.Equal(t, "/proc/self/exe", runningProgram(upgraded), "the program was replaced")
}

func TestCrashIsReported(t *testing.T) {
	var stderr testutil.Output
	devices := &Devices{gpus: 2, dtype: "bf16", engine: "cuda"}
	err := Runner(t.Context(), 2, devices, security.Credentials{}, cli.DefaultLog(), &stderr)(t.Context(), 1, "host:7")
	const want = "--coord host:7 --quiet --log-format text --id local-1 --dtype bf16 --engine cuda --gpu 1"
	require.Error(t, err)
	assert.Truef(t, strings.HasSuffix(err.Error(), want), "got %v, want the worker's last line %q", err, want)
	assert.ErrorAs(t, err, new(*FailedError))
	assert.Contains(t, stderr.String(), want)
}

func TestFailedJobIsNotACrash(t *testing.T) {
	var permanent *worker.PermanentError
	require.ErrorAs(t, errorOf(cli.ExitPermanent, assert.AnError), &permanent)
	assert.True(t, permanent.Aborted)

	const killed = -1
	for _, code := range []int{killed, cli.ExitFailed, cli.ExitUsage, cli.ExitFaulty} {
		assert.NotErrorAs(t, errorOf(code, assert.AnError), &permanent, "exit code %d", code)
	}
}

// The command holds the job's state, which a scheduler may discard after any other exit code than 1.
func TestFailedWorkersAskOnlyForARestart(t *testing.T) {
	const killed = -1
	for _, code := range []int{killed, cli.ExitFailed, cli.ExitUsage, cli.ExitFaulty} {
		cmd := cli.NewCommand("dpt train", "", "")
		cmd.Run = func(context.Context, cli.IO) error { return errorOf(code, fault.Permanent(assert.AnError)) }
		var stderr strings.Builder
		assert.Equal(t, cli.ExitFailed, cli.Run(t.Context(), cmd, nil, cli.IO{Out: io.Discard, Err: &stderr}), code)
		assert.Contains(t, stderr.String(), assert.AnError.Error())
	}
}

func TestKilledWorkerMayLackMemory(t *testing.T) {
	const killed = -1
	assert.ErrorContains(t, errorOf(killed, assert.AnError), "memory")
}

func TestWorkerThatCannotStartWasNotKilled(t *testing.T) {
	err := run(t.Context(), []string{Command}, []string{"INVALID=\x00"}, new(testutil.Output))
	require.ErrorAs(t, err, new(*FailedError))
	assert.NotContains(t, err.Error(), "memory")
}
