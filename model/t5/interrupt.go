package t5

import "errors"

// ErrInterrupted is the error of a call that Options.Interrupted has ended.
var ErrInterrupted = errors.New("interrupted")

// checkInterrupted ends the call if it is not to go on. The functions of a pass return tensors and
// no errors, so it leaves them by a panic, which endInterrupted turns into ErrInterrupted. What
// they leave behind is memory that the next call resets.
func (m *Model) checkInterrupted() {
	if m.plan.opt.Interrupted != nil && m.plan.opt.Interrupted() {
		panic(ErrInterrupted)
	}
}

// endInterrupted, deferred by a call, sets its error if the call was interrupted.
func endInterrupted(err *error) {
	switch e := recover(); e {
	case nil:
	case ErrInterrupted:
		*err = ErrInterrupted
	default:
		panic(e)
	}
}
