package dial

import (
	"context"
	"errors"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/status"
)

// StalledRemedy is the advice for a [StalledError]. TCP connects with small packets, so a path that
// drops large ones fails only when TLS sends its keys and certificates.
const StalledRemedy = "unless the coordinator is starting or suspended, the network may drop large packets, " +
	"as some VPNs do; lower this machine's MTU, for example to 1280"

// StalledError reports a timeout after a port has accepted the connection, but before the end of the
// TLS handshake.
type StalledError struct{ Err error }

func (e *StalledError) Error() string { return "the port is open, but the TLS handshake stalls" }
func (e *StalledError) Unwrap() error { return e.Err }

// GRPCStatus returns the status of a timeout.
func (e *StalledError) GRPCStatus() *status.Status {
	return status.New(codes.DeadlineExceeded, e.Error())
}

// IsStalled reports whether err wraps a [StalledError].
func IsStalled(err error) bool {
	_, stalled := errors.AsType[*StalledError](err)
	return stalled
}

// Handshake wraps the credentials of one client to follow its handshake. gRPC reports the same timeout
// for a port that is blocked and for a handshake that stalls, which have different remedies.
type Handshake struct {
	credentials.TransportCredentials
	unfinished atomic.Bool
}

// ClientHandshake implements [credentials.TransportCredentials].
func (h *Handshake) ClientHandshake(
	ctx context.Context, authority string, raw net.Conn,
) (net.Conn, credentials.AuthInfo, error) {
	h.unfinished.Store(true)
	conn, info, err := h.TransportCredentials.ClientHandshake(ctx, authority, raw)
	abandoned := err != nil && ctx.Err() != nil
	h.unfinished.Store(abandoned)
	return conn, info, err
}

// Explain wraps a timeout in a [StalledError] if a handshake has begun and has not ended by itself.
func (h *Handshake) Explain(timeout error) error {
	if h.unfinished.Load() {
		return &StalledError{timeout}
	}
	return timeout
}
