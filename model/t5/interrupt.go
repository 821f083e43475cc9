package t5

import "errors"

// ErrInterrupted is returned when Options.Interrupted aborts a call.
var ErrInterrupted = errors.New("interrupted")

// checkInterrupted polls Options.Interrupted. Layer functions do not return errors, so it unwinds
// with a panic that endInterrupted recovers. The next call resets the workspaces.
// It is also the point at which a session's step can be preempted.
func (m *Model) checkInterrupted() {
	if m.yield != nil {
		m.yield()
	}
	if m.plan.opt.Interrupted != nil && m.plan.opt.Interrupted() {
		panic(ErrInterrupted)
	}
}

// endInterrupted converts the panic of checkInterrupted to an error. It must be deferred.
func endInterrupted(err *error) {
	switch e := recover(); e {
	case nil:
	case ErrInterrupted:
		*err = ErrInterrupted
	default:
		panic(e)
	}
}
