package coordinator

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
	maxStrangers = 256
	// maxStreams bounds the calls under way on one connection. A worker needs one.
	maxStreams = 16
	// maxSessions bounds the workers' sessions of a coordinator.
	maxSessions = 8192
)

// admission guards the workers' port against strangers. nodes is the number of workers in a job.
func admission(l net.Listener, nodes int, logger *slog.Logger) *connlimit.Listener {
	return connlimit.Listen(l, connlimit.Options{
		MaxPending:       max(maxStrangers, 2*nodes),
		HandshakeTimeout: strangerTimeout,
		ReadBuffer:       32 << 10,
		Logger:           logger,
	})
}

// introduceUnary and introduceStream introduce the caller once its request is there. Who sends a
// stream of messages introduces himself by the first: a worker by its hello, not by its call.
func introduceUnary(ctx context.Context, request any, _ *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	connlimit.AdmitCaller(ctx)
	return handle(ctx, request)
}

func introduceStream(server any, stream grpc.ServerStream, info *grpc.StreamServerInfo,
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
