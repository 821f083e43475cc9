package localworkers

import (
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/internal/testutil"
)

// As a worker subprocess, the test binary prints its arguments and fails.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == Command {
		fmt.Fprintln(os.Stderr, strings.Join(os.Args[2:], " "))
		os.Exit(1)
	}
	m.Run()
}

func TestOutputIsDiscardedAfterInterrupt(t *testing.T) {
	interrupted, cancel := context.WithCancel(t.Context())
	cancel()
	var stderr testutil.Output
	err := Runner(interrupted, 1, &Devices{gpus: 1}, &flags.TLS{}, cli.DefaultLog(), &stderr)(t.Context(), 0, "host:7")
	if err == nil || stderr.String() != "" {
		t.Errorf("got %v and the output %q, want the crash loop and no output", err, stderr.String())
	}
}

func TestCrashLoopIsReported(t *testing.T) {
	var stderr testutil.Output
	devices := &Devices{gpus: 2, dtype: "bf16", engine: "cuda"}
	err := Runner(t.Context(), 2, devices, &flags.TLS{}, cli.DefaultLog(), &stderr)(t.Context(), 1, "host:7")
	const want = "--coord host:7 --quiet --log-format text --id local-1 --dtype bf16 --engine cuda --gpu 1"
	if err == nil || !strings.HasSuffix(err.Error(), want) {
		t.Errorf("got %v, want the worker's last line %q", err, want)
	}
	if starts := strings.Count(stderr.String(), want); starts < maxQuickExits {
		t.Errorf("got %d starts, want at least %d", starts, maxQuickExits)
	}
}
