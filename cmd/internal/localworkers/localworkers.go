// Package localworkers keeps worker processes running on this machine: a program starts its own
// executable again as a worker.
package localworkers

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"runtime"
	"slices"
	"syscall"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/local"
	"github.com/dptune/dpt/model"
)

const (
	// shortLife is a run time after which a worker did start: one that ends sooner counts as unable
	// to start.
	shortLife = 10 * time.Second
	// maxShortLives is how many times in a row a worker may end that soon.
	maxShortLives = 3
	// restartDelay is the pause before a restart.
	restartDelay = 500 * time.Millisecond
	// stopGrace is how long a worker has to leave before it is killed.
	stopGrace = 5 * time.Second
)

// Command is the first argument that makes a program run workercmd, as one of its own workers.
const Command = "worker"

// Runner returns a function that runs one of n workers in a subprocess and restarts it if it dies.
func Runner(n int, devices *Devices, security *flags.TLS, log cli.Log, stderr io.Writer) local.WorkerFunc {
	if n := model.GPUs(); n > 0 && devices.gpus == 0 {
		log.Logger(stderr).Info("workers are using the CPU; set --gpus to give each a GPU", "gpus", n)
	}
	return func(ctx context.Context, i int, addr string) error {
		// The kernel kills a child when the thread that started it exits, so keep that thread.
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		args := []string{
			Command, "--coord", addr, "--quiet", "--log-format", log.For(stderr).Format, "--id", fmt.Sprint("local-", i),
		}
		return supervise(ctx, slices.Concat(args, security.Args(), devices.args(i, n)), stderr)
	}
}

// supervise runs one worker, again if it fails, until it ends well or ctx ends.
func supervise(ctx context.Context, args []string, stderr io.Writer) error {
	self, err := os.Executable()
	if err != nil {
		return fmt.Errorf("find this program: %w", err)
	}
	for short := 0; ; {
		began := time.Now()
		output := &lastLine{w: stderr, ctx: ctx}
		cmd := exec.CommandContext(ctx, self, args...)
		cmd.Stderr = output
		cmd.SysProcAttr = childAttr()
		cmd.Cancel = func() error { return cmd.Process.Signal(syscall.SIGTERM) }
		cmd.WaitDelay = stopGrace
		err := cmd.Run()
		if err == nil || ctx.Err() != nil {
			return nil
		}
		if short++; time.Since(began) > shortLife {
			short = 1
		}
		if short >= maxShortLives {
			return fmt.Errorf("ended %d times soon after its start, last with %w: %s", short, err, output.line())
		}
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(restartDelay):
		}
	}
}

// lastLine passes on a worker's standard error and remembers its last line.
type lastLine struct {
	w    io.Writer
	ctx  context.Context // Output is discarded after ctx is done, to hide shutdown messages.
	last []byte
}

func (l *lastLine) Write(p []byte) (int, error) {
	if trimmed := bytes.TrimRight(p, "\n"); len(trimmed) > 0 {
		l.last = append(l.last[:0], trimmed[bytes.LastIndexByte(trimmed, '\n')+1:]...)
	}
	if l.ctx.Err() != nil {
		return len(p), nil
	}
	return l.w.Write(p)
}

func (l *lastLine) line() string { return string(l.last) }
