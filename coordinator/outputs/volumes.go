package outputs

import (
	"context"
	"fmt"
	"sync/atomic"
	"syscall"

	"github.com/dptune/dpt/coordinator/internal/fsm"
	"github.com/dptune/dpt/coordinator/job"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/sleep"
)

// A job leaves maxReserve bytes of a volume free, or one part in reserveDivisor of a small volume.
const maxReserve, reserveDivisor = 256 << 20, 8

// spacePoll is how often a waiting recorder tries again. It is less than workGrace, so that a job that
// is canceled meanwhile still gets its best adapter.
const spacePoll = workGrace / 3

// Volumes keeps a queue's jobs from taking the space that the raft log needs. A replica that cannot
// write its log exits, and then serves none of the outputs that the user would download and delete
// to make room.
//
// It is safe for concurrent use. A nil Volumes, which a standalone job has, checks nothing.
type Volumes struct {
	Dirs    []string // Dirs holds the output directory and the state directory.
	SpaceOf func(dir string) (_ fsutil.Space, known bool)

	full atomic.Pointer[error]
}

// Full returns the reason why the recorder is waiting for space, or nil. It does no I/O. No job may
// train meanwhile, because the log keeps only the latest steps and jobs for the recorder.
func (v *Volumes) Full() error {
	if v == nil {
		return nil
	}
	if reason := v.full.Load(); reason != nil {
		return *reason
	}
	return nil
}

// Admit returns an error unless a job has the space to start or resume. That is twice what it needs
// to keep running, so that its first writes do not block it again.
func (v *Volumes) Admit(spec job.Spec) error {
	if err := v.Full(); v == nil || err != nil {
		return err
	}
	return v.check(spec, 2)
}

// check requires a multiple of the reserve and of a trainer state. The latter is the most that a job
// writes at once, because its best and its final parameters together are no larger.
func (v *Volumes) check(spec job.Spec, multiple int64) error {
	for _, dir := range v.Dirs {
		space, known := v.SpaceOf(dir)
		need := multiple * (min(maxReserve, space.Size/reserveDivisor) + int64(spec.StateSize()))
		if known && space.Free < need {
			return fmt.Errorf("%w: %s has %s free, want %s; fetch and delete old outputs, or enlarge the volume",
				syscall.ENOSPC, dir, format.Bytes(space.Free), format.Bytes(need))
		}
	}
	return nil
}

// catchUpWithSpace is like catchUp, but a queue waits while a volume is full.
func (r *recorder) catchUpWithSpace(ctx context.Context) (done bool, err error) {
	volumes := r.opts.Volumes
	if volumes == nil {
		return r.catchUp(ctx)
	}

	defer volumes.full.Store(nil)
	for attempt := 1; ; attempt++ {
		err := r.checkSpace()
		if err == nil {
			done, err = r.catchUp(ctx) // It can still run into a quota, or into another program's files.
		}
		if !fault.IsFull(err) {
			return done, err
		}

		volumes.full.Store(&err)
		if attempt == 1 {
			r.opts.Logger.Warn("job outputs are waiting for disk space", "out", r.opts.Dir, "reason", err)
		}
		if r.writer != nil {
			_ = r.writer.close() // Opening the files again repairs a partial write.
			r.writer = nil
			r.durable = false
		}
		if err := sleep.For(ctx, spacePoll); err != nil {
			return false, err
		}
	}
}

// checkSpace exempts a job that was canceled or has failed. It has little left to write, and
// canceling a job that is too large must release the queue.
func (r *recorder) checkSpace() error {
	needsSpace := false
	r.view(func(m *fsm.Machine) { needsSpace = !m.Over() || m.Finished() })
	if !needsSpace {
		return nil
	}
	return r.opts.Volumes.check(r.job.Spec, 1)
}
