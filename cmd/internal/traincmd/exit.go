package traincmd

import (
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
)

var errNotStarted = errors.New("stopped before the job started")

// explain adds a remedy and an exit code to an error of the coordinator, which may be nil.
func (o *options) explain(cmd *cli.Command, err error) error {
	stopped, wasStopped := errors.AsType[*coordinator.StoppedError](err)
	switch {
	case wasStopped && stopped.Total == 0:
		return errNotStarted
	case wasStopped:
		return fmt.Errorf("stopped after committed step %d of %d; to resume, run: %s",
			stopped.Step, stopped.Total, o.resumes)
	case isFaulty(err):
		return &cli.FaultyError{Err: err}
	case isPermanent(err):
		if bad, ok := errors.AsType[*job.SettingError](err); ok {
			return cmd.Usagef("--%s", bad) // Settings have the same names as their flags.
		}
		return cli.Permanent(withRemedy(err))
	}
	return withRemedy(err)
}

// withRemedy adds the flags that resolve an error of the coordinator.
func withRemedy(err error) error {
	switch {
	case errors.Is(err, outputs.ErrOtherOutputs):
		return fmt.Errorf("%w; use another --out, or pass --overwrite", err)
	case errors.Is(err, coordinator.ErrOtherLength):
		return fmt.Errorf("%w; pass --resume to change the length, --overwrite to start over, or another --out or "+
			"--state-dir", err)
	case errors.Is(err, coordinator.ErrOtherState):
		return fmt.Errorf("%w; restore the original data and settings, or pass --overwrite to start over, or "+
			"another --out or --state-dir", err)
	}
	return err
}

// isFaulty reports whether this machine's disk or its connection to the other replicas has failed.
func isFaulty(err error) bool {
	faults := []error{coordinator.ErrDiskHung, coordinator.ErrNoLeader, syscall.ENOSPC, syscall.EIO, syscall.ESTALE}
	return slices.ContainsFunc(faults, func(fault error) bool { return errors.Is(err, fault) })
}

// isPermanent reports whether the same command would fail again.
func isPermanent(err error) bool {
	_, failed := errors.AsType[*coordinator.FailedError](err)
	_, unusable := errors.AsType[*coordinator.LoadError](err)
	gaveUp := errors.Is(err, coordinator.ErrGaveUp)
	return failed || unusable || gaveUp || errors.Is(err, coordinator.ErrOtherCA)
}
