package connlimit

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"
)

// maxHeaders bounds a call's headers, in bytes.
const maxHeaders = 8 << 10

// buffers are those of received frames. gRPC's own take four times a frame's size at worst.
var buffers = func() mem.BufferPool {
	pool, err := mem.NewBinaryTieredBufferPool(8, 9, 10, 11, 12, 13, 14, 15, 16, 18, 20)
	if err != nil {
		panic(err)
	}
	return pool
}()

// ServerOptions are for a gRPC server on a Listener. They bound what strangers and headers cost.
func ServerOptions() []grpc.ServerOption {
	return []grpc.ServerOption{
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.InTapHandle(admitCall),
		grpc.ReadBufferSize(0), // Conn has the buffer
		experimental.BufferPool(buffers),
	}
}

// IntroduceCaller is Introduce for the connection of a call, by the call's context.
func IntroduceCaller(ctx context.Context) {
	if p, ok := peer.FromContext(ctx); ok {
		Introduce(p.Addr)
	}
}

// admitCall lets a stranger make one call at a time, and gives it a new allowance for each: the
// call before costs nothing any more, nor does the TLS handshake. gRPC calls it on the goroutine
// that reads from the connection.
func admitCall(ctx context.Context, _ *tap.Info) (context.Context, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ctx, nil
	}
	a, ok := p.Addr.(*addr)
	if !ok || a.conn.isIntroduced() {
		return ctx, nil
	}
	// gRPC ends a call's context before the caller learns of its end.
	if c := a.conn; c.call == nil || c.call.Err() != nil {
		c.call, c.allowance = ctx, introduction
		c.listener.mu.Lock()
		c.called = true
		c.listener.mu.Unlock()
		return ctx, nil
	}
	return ctx, status.Error(codes.Unavailable,
		"a call is under way on this connection, and nobody has introduced himself on it yet; want one at a time")
}
