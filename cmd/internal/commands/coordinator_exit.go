package commands

import (
	"errors"
	"fmt"
	"slices"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/coordinator/outputs"
	"github.com/dptune/dpt/internal/fault"
)

var errNotStarted = errors.New("stopped before the job started or resumed")

// explain adds a remedy and an exit code to an error of the coordinator, which may be nil.
func (o *coordinatorOptions) explain(cmd *cli.Command, err error) error {
	stopped, wasStopped := errors.AsType[*coordinator.StoppedError](err)
	switch {
	case wasStopped && stopped.Total == 0:
		return errNotStarted
	case wasStopped:
		return fmt.Errorf("stopped after committed step %d of %d; to resume, run: %s",
			stopped.Step, stopped.Total, o.resumes)
	case errors.Is(err, coordinator.ErrOnlyThisReplica):
		return fault.Transient(withRemedy(err)) // The other replicas may be training the job.
	case isAny(err, coordinator.ErrOtherCA, coordinator.ErrNoLocks, coordinator.ErrFormat, coordinator.ErrRecovered,
		outputs.ErrOtherOutputs):
		return fault.Permanent(withRemedy(err))
	}

	if bad, ok := errors.AsType[*job.SettingError](err); ok {
		return cmd.Usagef("--%s", bad) // Settings have the same names as their flags.
	}
	return withRemedy(err)
}

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// withRemedy adds the flags that resolve an error of the coordinator.
func withRemedy(err error) error {
	_, jobFailed := errors.AsType[*coordinator.FailedError](err)
	switch {
	case jobFailed:
		return fmt.Errorf("%w; pass --resume to retry on other workers, or use another --out or --state-dir for a "+
			"corrected job", err)
	case errors.Is(err, coordinator.ErrRecovered):
		return fmt.Errorf("%w; to continue its job, omit --join and give every replica the same complete --peers; "+
			"to join a running cluster instead, use another --out or --state-dir", err)
	case errors.Is(err, coordinator.ErrNoLocks):
		return fmt.Errorf("%w; mount it with locks, as with Lustre's flock option, or pass a --state-dir on another "+
			"file system", err)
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
