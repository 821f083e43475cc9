package allreduce

import (
	"errors"
	"fmt"
)

// ErrClosed indicates that the local node or ring was closed, either by Close or by joining a later
// generation.
var ErrClosed = errors.New("closed")

// ErrLeft indicates that a peer closed its ring gracefully while it was still needed.
var ErrLeft = errors.New("the peer left the ring")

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

// PeerError reports that a ring failed because of a peer, or while waiting for it. Rank, ID and
// Addr identify the peer.
//
// If Aborted is set, the peer is alive and only propagated the failure in Err. If all members time
// out together, each reports the peer it was waiting for, and the report with the lowest Step,
// Phase and Hop points to the stalled member.
type PeerError struct {
	Generation Generation
	Rank       Rank
	ID         string
	Addr       string
	Action     Action
	Step       Step  // Step is zero while joining.
	Phase      Phase // Phase is zero between steps.
	Hop        int   // Hop counts within Phase.
	Aborted    bool
	Err        error
}

func (e *PeerError) Error() string {
	where := fmt.Sprintf("generation %d", e.Generation)
	switch {
	case e.Phase != 0:
		where = fmt.Sprintf("step %v of generation %d, %v hop %d", e.Step, e.Generation, e.Phase, e.Hop)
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
