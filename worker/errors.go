package worker

import (
	"errors"
	"slices"
	"strings"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/net/dial"
)

// PermanentError reports a failure that a restart would not fix: the coordinator rejected the
// worker, the job failed, or this machine cannot run it.
type PermanentError struct {
	Err error
	// Aborted is set if the cause is not this worker: the job failed, or its coordinator gave up.
	Aborted bool
}

func (e *PermanentError) Error() string { return e.Err.Error() }
func (e *PermanentError) Unwrap() error { return e.Err }

// ErrNoCoordinator reports that a worker has given up after Config.WaitTimeout.
var ErrNoCoordinator = errors.New("no coordinator was available")

// errExpired cancels the work once the deadline has passed. It is also the reason for giving up if the
// worker had a session at that time.
var errExpired = errors.New("the worker was connected, but nothing advanced; see dpt status")

// remedyFor returns the advice for a failed connection attempt, or for a round of them.
func remedyFor(err error) string {
	round, _ := errors.AsType[roundError](err)
	attempts := []error{err}
	for _, attempt := range round {
		attempts = append(attempts, attempt.err)
	}
	for _, attempt := range attempts {
		if _, rejected := errors.AsType[*handshakeError](attempt); rejected {
			return "give this worker and the coordinator matching credentials"
		}
	}
	return dial.RemedyFor(attempts...)
}

// handshakeError reports that a replica is running, but that either side rejected the handshake.
type handshakeError struct{ refusal error }

func (e *handshakeError) Error() string { return "coordinator " + e.refusal.Error() }
func (e *handshakeError) Unwrap() error { return e.refusal }

// roundError lists the failures of one round of connection attempts.
type roundError []replicaError

// replicaError is the failure of one connection attempt.
type replicaError struct {
	replica string
	err     error
}

func (e roundError) Error() string {
	reasons := make([]string, len(e))
	for i, r := range e {
		reasons[i] = dial.Reason(r.err)
		if addr, _, _ := strings.Cut(r.replica, " "); !strings.Contains(reasons[i], addr) {
			reasons[i] = r.replica + ": " + reasons[i]
		}
	}
	return strings.Join(reasons, "; ")
}

// WrongClock reports whether a clock explains any of the failures.
func (e roundError) WrongClock() bool {
	return slices.ContainsFunc(e, func(r replicaError) bool { return isClockError(r.err) })
}

// localError is a failure that reconnecting would not fix.
type localError struct{ err error }

func (e *localError) Error() string { return e.err.Error() }
func (e *localError) Unwrap() error { return e.err }

// isPermanent reports whether another session would end the same way.
func isPermanent(err error) bool {
	if _, ok := errors.AsType[*localError](err); ok {
		return true
	}
	switch status.Code(err) {
	case codes.FailedPrecondition, codes.InvalidArgument, codes.Aborted, codes.Unimplemented,
		codes.PermissionDenied, codes.Unauthenticated, coordpb.CodeIncompatible:
		return true
	}
	return false
}

// refusalOf returns why the latest connection to addr was refused, nil if it was not or the
// credentials do not know.
func refusalOf(c credentials.TransportCredentials, addr string) error {
	if r, ok := c.(Refuser); ok {
		return r.Refusal(addr)
	}
	return nil
}

// isClockError reports whether a refusal concerns a certificate's validity period.
func isClockError(err error) bool {
	var refusal interface{ WrongClock() bool }
	return errors.As(err, &refusal) && refusal.WrongClock()
}

// plainError strips the gRPC prefix from a remote error.
func plainError(err error) error {
	if s, ok := status.FromError(err); ok {
		return errors.New(s.Message())
	}
	return err
}
