package allreduce

import (
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/emptypb"
)

// ErrClosed indicates that the local node or group was closed, either by Close or by joining a
// later generation.
var ErrClosed = errors.New("closed")

// ErrLeft indicates that a member closed its group or canceled its call while it was still needed.
// The errors of the members that abort as a result match it too.
var ErrLeft = errors.New("the peer left the group")

// remoteError is a failure that another member reported.
type remoteError struct {
	reason string
	left   bool // left is set if the root cause is ErrLeft.
}

func (e remoteError) Error() string        { return e.reason }
func (e remoteError) Is(target error) bool { return e.left && target == ErrLeft }

// status returns e as the status of a stream. Only a departure has a detail.
func (e remoteError) status() error {
	s := status.New(codes.Aborted, e.reason)
	if e.left {
		s, _ = s.WithDetails(new(emptypb.Empty)) // It fails only for the code OK.
	}
	return s.Err()
}

// abortOf is the inverse of [remoteError.status].
func abortOf(err error) remoteError {
	s := status.Convert(err)
	return remoteError{s.Message(), len(s.Details()) > 0}
}

// Action is the operation on a peer during which an error occurred.
type Action string

const (
	// Joining is connecting to a peer, or waiting for its stream.
	Joining Action = "join"
	// Sending is sending a chunk to a peer, or keeping the stream to it.
	Sending Action = "send to"
	// Receiving is waiting for a chunk from a peer.
	Receiving Action = "receive from"
)

// PeerError reports that a group failed because of a peer, or while waiting for it. Rank, ID and
// Addr identify the peer.
//
// If Aborted is set, the peer is alive and only propagated the failure in Err. If all members time
// out together, each reports the peer it was waiting for, and the report with the lowest Step,
// Pass, Phase and Hop points to the stalled member.
type PeerError struct {
	Generation Generation
	Rank       Rank
	ID         string
	Addr       string
	Action     Action
	Step       Step // Step is zero while joining.
	Pass       Pass
	Phase      Phase // Phase is zero between steps.
	Hop        int   // Hop counts within Phase.
	Aborted    bool
	Err        error
}

func (e *PeerError) Error() string {
	where := fmt.Sprintf("generation %d", e.Generation)
	switch {
	case e.Phase != 0:
		where = fmt.Sprintf("%v of generation %d, %v hop %d", operationID{e.Step, e.Pass}, e.Generation, e.Phase, e.Hop)
	case e.Action != Joining:
		where += ", between steps"
	}

	verb := ""
	if e.Aborted {
		verb = "it aborted because of "
	}
	return fmt.Sprintf("%s: %s rank %d (%s at %s): %s%v", where, e.Action, e.Rank, e.ID, e.Addr, verb, e.Err)
}

func (e *PeerError) Unwrap() error { return e.Err }
