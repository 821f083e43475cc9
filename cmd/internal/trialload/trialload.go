// Package trialload loads a job in a memory-limited subprocess before the coordinator does, so that
// a file that crashes a parser or exhausts memory fails only that job, whatever its format.
package trialload

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"syscall"

	"github.com/dptune/dpt/coordinator/job"
)

// subprocessArg is the only argument of the subprocess.
const subprocessArg = "internal-trial-load"

// supported is set in programs that can act as the subprocess.
var supported bool

type request struct {
	Settings job.Settings
	Limit    int64 // Limit is in bytes.
}

// MainIfSubprocess performs the trial and exits if [Run] started this process. Call it first in
// main.
func MainIfSubprocess() {
	if supported = true; len(os.Args) != 2 || os.Args[1] != subprocessArg {
		return
	}
	signal.Ignore(os.Interrupt, syscall.SIGTERM) // A shutdown must not look like a crash.
	var r request
	err := json.NewDecoder(os.Stdin).Decode(&r)
	if err == nil {
		err = limitMemory(r.Limit)
	}
	if err != nil {
		panic(err)
	}
	go func() { // Exit when the parent does.
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	_, _ = job.Load(r.Settings, slog.New(slog.DiscardHandler)) // The parent reports ordinary errors.
	os.Exit(0)
}

// Run returns an error if loading s crashes or needs more than limit bytes. The limit applies only
// on Linux. Run does nothing for embedded files, or unless the program called [MainIfSubprocess].
func Run(ctx context.Context, s job.Settings, limit int64) error {
	if !supported || s.Model+s.Data+s.ValData+s.Tokenizer+s.Init == "" {
		return nil
	}
	self, err := executable()
	if err != nil {
		return err
	}
	cmd := exec.CommandContext(ctx, self, subprocessArg)
	stdin, err := cmd.StdinPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		return fmt.Errorf("start the trial load: %w", err)
	}
	if err := errors.Join(json.NewEncoder(stdin).Encode(request{s, limit}), cmd.Wait()); err != nil {
		return cmp.Or(context.Cause(ctx), fmt.Errorf("loading its files crashed or needed more than %d MiB (%w); "+
			"check them with dpt data preview, or give the coordinator more memory", limit>>20, err))
	}
	return nil
}
