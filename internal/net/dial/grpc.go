package dial

import (
	"context"
	"net"

	"google.golang.org/grpc"
)

// maxHeaders limits response headers, which include error messages, in bytes.
const maxHeaders = 1 << 20

// Client returns a gRPC client for addr (HOST:PORT). A nil dial selects the zero Dialer.
// Credentials verify the host of addr.
func Client(addr string, dial Func, options ...grpc.DialOption) (*grpc.ClientConn, error) {
	if dial == nil {
		dial = Dialer{}.Dial
	}
	connect := func(ctx context.Context, addr string) (net.Conn, error) { return dial(ctx, addr) }
	// The passthrough scheme leaves resolution to dial. gRPC's own resolver would cache addresses.
	options = append([]grpc.DialOption{
		grpc.WithContextDialer(connect),
		grpc.WithNoProxy(),
		grpc.WithMaxHeaderListSize(maxHeaders),
	}, options...)
	return grpc.NewClient("passthrough:///"+addr, options...)
}
