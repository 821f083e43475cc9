package server

import (
	"context"
	"crypto/rand"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/connlimit"
)

// tunnelEnd holds the frames that one worker sends into a tunnel. It is unbuffered, so a slow
// reader slows down the sender, and it is closed when the worker's stream ends.
type tunnelEnd chan *coordpb.TunnelFrame

// pendingTunnel is a tunnel that its target has not accepted yet.
type pendingTunnel struct {
	caller   tunnelEnd
	accepted chan tunnelEnd // The channel has capacity 1.
}

// Tunnel implements coordpb.CoordinatorServer. It never involves the leader's event loop.
func (srv *Server) Tunnel(stream coordpb.Coordinator_TunnelServer) error {
	defer srv.openTunnels.Add(-1)
	if srv.openTunnels.Add(1) > maxTunnels {
		return status.Errorf(codes.ResourceExhausted, "this coordinator already relays %d connections", maxTunnels/2)
	}

	s := srv.leading()
	if s == nil {
		return srv.redirect()
	}

	ctx := stream.Context()
	own := make(tunnelEnd)
	go own.fill(stream) // It exits when this handler returns and gRPC closes the stream.
	other, err := s.pair(ctx, own)
	if err != nil {
		return err
	}

	for frame, open := new(coordpb.TunnelFrame), true; open; { // The empty frame announces the other end.
		if err := stream.Send(frame); err != nil {
			return err
		}
		select {
		case frame, open = <-other:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}

	return nil
}

// fill receives frames until the stream ends or sends an oversized one.
func (e tunnelEnd) fill(stream coordpb.Coordinator_TunnelServer) {
	defer close(e)
	for {
		frame, err := stream.Recv()
		if err != nil || len(frame.Data) > coordpb.MaxTunnelFrame {
			return
		}
		select {
		case e <- frame:
		case <-stream.Context().Done():
			return
		}
	}
}

// pair reads the first frame of own and returns the other end of its tunnel.
func (s *sessions) pair(ctx context.Context, own tunnelEnd) (tunnelEnd, error) {
	timeout := time.NewTimer(helloTimeout)
	defer timeout.Stop()

	ticket := rand.Text()
	pending := pendingTunnel{own, make(chan tunnelEnd, 1)}
	defer s.takeTunnel(ticket)

	// The channels are enabled in turn: the first frame, the request to the target, and its response.
	first := own
	target := chan<- string(nil)
	for {
		select {
		case frame := <-first:
			first = nil
			if frame.GetTicket() != "" {
				requested, ok := s.takeTunnel(frame.Ticket)
				if !ok {
					return nil, status.Error(codes.NotFound, "the tunnel is no longer requested")
				}
				connlimit.AdmitCaller(ctx)
				requested.accepted <- own
				return requested.caller, nil
			}

			target = s.offerTunnel(frame.GetWorkerId(), ticket, pending)
			if target == nil {
				return nil, status.Error(codes.NotFound, "no connected worker has this ID")
			}
			connlimit.AdmitCaller(ctx)
		case target <- ticket:
			target = nil
		case other := <-pending.accepted:
			return other, nil
		case <-timeout.C:
			return nil, status.Errorf(codes.DeadlineExceeded, "the tunnel was not accepted within %v", helloTimeout)
		case <-ctx.Done():
			return nil, context.Cause(ctx)
		}
	}
}

// offerTunnel records a pending tunnel and returns the ticket channel of the newest session with
// the given worker ID, or nil.
func (s *sessions) offerTunnel(id, ticket string, p pendingTunnel) chan<- string {
	s.mu.Lock()
	defer s.mu.Unlock()
	list := s.targets[id]
	if len(list) == 0 {
		return nil
	}
	s.pending[ticket] = p
	return list[len(list)-1]
}

// takeTunnel removes a pending tunnel, so that a ticket is valid once.
func (s *sessions) takeTunnel(ticket string) (p pendingTunnel, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	p, ok = s.pending[ticket]
	delete(s.pending, ticket)
	return p, ok
}

// listen delivers the tickets of the tunnels that are requested to a worker, until stop is
// called. Two sessions share an ID only while a worker reconnects.
func (s *sessions) listen(id string, tickets chan string) (stop func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.targets[id] = append(s.targets[id], tickets)
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.targets[id] = slices.DeleteFunc(s.targets[id], func(c chan string) bool { return c == tickets })
		if len(s.targets[id]) == 0 {
			delete(s.targets, id)
		}
	}
}
