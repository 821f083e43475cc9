package server

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/assert"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
)

// A tunnel reaches only a connected worker, and its ticket is valid once and for a limited time.
func TestTunnelTickets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &sessions{targets: map[string][]chan string{}, pending: map[string]pendingTunnel{}}
		tickets := make(chan string)
		stop := s.listen("w", tickets)

		open := func(first *coordpb.TunnelFrame, want codes.Code) (own, other tunnelEnd) {
			own = make(tunnelEnd, 1)
			own <- first
			other, err := s.pair(t.Context(), own)
			assert.Equalf(t, want, status.Code(err), "%v: got %v", first, err)

			return own, other
		}

		var caller, callerPeer tunnelEnd
		go func() { caller, callerPeer = open(&coordpb.TunnelFrame{WorkerId: "w"}, codes.OK) }()
		accept := &coordpb.TunnelFrame{Ticket: <-tickets}
		open(&coordpb.TunnelFrame{Ticket: "guess"}, codes.NotFound)
		target, targetPeer := open(accept, codes.OK)
		synctest.Wait()
		assert.True(t, callerPeer == target, "the ends are not connected to each other")
		assert.True(t, targetPeer == caller, "the ends are not connected to each other")

		open(accept, codes.NotFound)

		go func() { accept.Ticket = <-tickets }()
		open(&coordpb.TunnelFrame{WorkerId: "w"}, codes.DeadlineExceeded)
		synctest.Wait()
		open(accept, codes.NotFound)

		open(&coordpb.TunnelFrame{WorkerId: "elsewhere:22"}, codes.NotFound)
		stop()
		open(&coordpb.TunnelFrame{WorkerId: "w"}, codes.NotFound)
		assert.Zerof(t, len(s.pending)+len(s.targets), "leaked %v and %v", s.pending, s.targets)
	})
}
