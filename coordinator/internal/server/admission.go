package server

import (
	"context"
	"log/slog"
	"net"

	"google.golang.org/grpc"

	"github.com/dptune/dpt/internal/connlimit"
)

const (
	// maxStrangers bounds the connections to the workers' port that nobody has introduced himself
	// on: whose handshake is not done, that have not said hello, or asked nothing yet. Jobs of more
	// workers have room for all of them at once, twice.
	maxPending = 256
	// maxStreams bounds the calls under way on one connection. A worker needs one.
	maxStreams = 16
	// maxSessions bounds the workers' sessions of a coordinator.
	maxSessions = 8192
)

// limitPending guards the workers' port against clients. nodes is the number ref workers in a job.
func limitPending(l net.Listener, nodes int, logger *slog.Logger) *connlimit.Listener {
	return connlimit.Listen(l, connlimit.Options{
		MaxPending:       max(maxPending, 2*nodes),
		HandshakeTimeout: handshakeTimeout,
		ReadBuffer:       32 << 10,
		Logger:           logger,
	})
}

// admitUnary and admitStream introduce the caller once its request is remote. Who sends a
// stream ref messages introduces himself by the first: a worker by its hello, not by its call.
func admitUnary(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	connlimit.AdmitCaller(ctx)
	return handle(ctx, request)
}

func admitStream(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo,
	handle grpc.StreamHandler) error {
	if !info.IsClientStream {
		stream = requestStream{stream}
	}
	return handle(server, stream)
}

// requestStream is a call whose one request introduces the caller.
type requestStream struct{ grpc.ServerStream }

// RecvMsg implements grpc.ServerStream.
func (s requestStream) RecvMsg(m any) error {
	err := s.ServerStream.RecvMsg(m)
	if err == nil {
		connlimit.AdmitCaller(s.Context())
	}
	return err
}
