// Package jobprocess runs the data of a queued job in a memory-limited subprocess, so that a file
// which crashes a parser, exhausts memory or takes hours fails only that job.
package jobprocess

import (
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"runtime/debug"
	"strconv"
	"sync"
	"syscall"

	"github.com/dptune/dpt/coordinator/job"
)

// subprocessArg is the subprocess's first argument. The second is its memory limit in bytes.
const subprocessArg = "internal-job-process"

// supported is set in programs that can act as the subprocess.
var supported bool

// MainIfSubprocess serves a job and exits if a [Starter] started this process. Call it first in
// main.
func MainIfSubprocess() {
	supported = true
	if len(os.Args) != 3 || os.Args[1] != subprocessArg {
		return
	}

	signal.Ignore(os.Interrupt, syscall.SIGTERM) // The parent still needs it while it shuts down.
	limit, err := strconv.ParseInt(os.Args[2], 10, 64)
	if err != nil {
		panic(err)
	}
	if err := limitMemory(limit); err != nil {
		panic(err)
	}

	debug.SetMemoryLimit(limit / 4 * 3)
	job.Serve(pipes{exitAtEOF{os.Stdin}, os.Stdout, os.Stdout.Close}, limit)
	os.Exit(0)
}

// exitAtEOF ends the subprocess when its parent does, even in the middle of a request.
type exitAtEOF struct{ io.Reader }

func (r exitAtEOF) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != nil {
		os.Exit(0)
	}
	return n, nil
}

type pipes struct {
	io.Reader
	io.Writer
	close func() error
}

func (p pipes) Close() error { return p.close() }

// head keeps the start of a stream. For a crash, that is the cause and the goroutine that failed.
type head []byte

func (h *head) Write(p []byte) (int, error) {
	const limit = 4 << 10
	room := limit - len(*h)
	*h = append(*h, p[:min(len(p), room)]...)
	return len(p), nil
}

// Starter returns a value for [job.Cache.StartProcess] whose processes may use limit bytes. The
// limit applies only on Linux. It returns nil unless the program called [MainIfSubprocess].
//
// The report of a crash may quote the job's files, so it goes to logger and not into the error.
func Starter(limit int64, logger *slog.Logger) func() (io.ReadWriteCloser, error) {
	if !supported {
		return nil
	}
	return func() (io.ReadWriteCloser, error) {
		self, err := executable()
		if err != nil {
			return nil, err
		}

		cmd := exec.Command(self, subprocessArg, fmt.Sprint(limit))
		var stderr head
		cmd.Stderr = &stderr
		stdin, errIn := cmd.StdinPipe()
		stdout, errOut := cmd.StdoutPipe()
		if err := errors.Join(errIn, errOut); err != nil {
			return nil, err
		}
		if err := cmd.Start(); err != nil {
			return nil, err
		}

		stop := sync.OnceValue(func() error {
			_ = cmd.Process.Kill() // It may have ended already.
			err := cmd.Wait()
			if len(stderr) > 0 {
				logger.Error("a job's process crashed", "reason", err, "stderr", string(stderr))
			}
			return fmt.Errorf("crashed or needed more than %d MiB (%v)", limit>>20, err)
		})
		return pipes{stdout, stdin, stop}, nil
	}
}
