package guard

import (
	"context"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/experimental"
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/dptune/dpt/internal/net/dial"
)

// maxHeaders bounds a call's headers, in bytes.
const maxHeaders = 8 << 10

// ServerOptions returns the options that a gRPC server on a Listener needs to limit pending
// connections and header sizes. If trusts is not nil, it selects the calls whose first message may have
// any size. Their connections are admitted before it is read.
func ServerOptions(trusts func(ctx context.Context, method string) bool) []grpc.ServerOption {
	admit := func(ctx context.Context, info *tap.Info) (context.Context, error) {
		if trusts != nil && trusts(ctx, info.FullMethodName) {
			AdmitCaller(ctx)
		}
		return admitCall(ctx)
	}
	return []grpc.ServerOption{
		grpc.MaxHeaderListSize(maxHeaders),
		grpc.InTapHandle(admit),
		grpc.ReadBufferSize(0), // Conn buffers reads.
		// Without this, a server would keep the pool that package dial has replaced.
		experimental.BufferPool(mem.DefaultBufferPool()),
	}
}

// AdmitCaller calls Admit for the connection of the RPC with the given context.
func AdmitCaller(ctx context.Context) {
	if p, ok := peer.FromContext(ctx); ok {
		Admit(p.Addr)
	}
}

// CloseCaller closes the connection of the RPC with the given context, if a Listener accepted it.
func CloseCaller(ctx context.Context) {
	if c := callerConn(ctx); c != nil {
		_ = c.Close() // It may be closed already.
	}
}

// CallerMeter returns the meter of the connection of the RPC with the given context, or nil if no
// Listener accepted it.
func CallerMeter(ctx context.Context) *dial.Meter {
	if c := callerConn(ctx); c != nil {
		return &c.meter
	}
	return nil
}

func callerConn(ctx context.Context) *Conn {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return nil
	}
	a, ok := p.Addr.(*addr)
	if !ok {
		return nil
	}
	return a.conn
}

// admitCall allows a pending connection one RPC at a time and renews its allowance for each. gRPC
// calls it on the connection's reading goroutine.
func admitCall(ctx context.Context) (context.Context, error) {
	p, ok := peer.FromContext(ctx)
	if !ok {
		return ctx, nil
	}

	a, ok := p.Addr.(*addr)
	if !ok || a.conn.isAdmitted() {
		return ctx, nil
	}

	// gRPC cancels an RPC's context before the client sees it finish.
	if c := a.conn; c.call == nil || c.call.Err() != nil {
		c.call = ctx
		c.allowance = callBytes
		c.listener.mu.Lock()
		c.called = true
		c.listener.mu.Unlock()
		return ctx, nil
	}

	return ctx, status.Error(codes.Unavailable,
		"concurrent calls are not allowed before the handshake completes; send one at a time")
}
