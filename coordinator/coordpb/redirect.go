package coordpb

import (
	"context"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// RedirectTo returns an UNAVAILABLE status with a Redirect in its details.
func RedirectTo(to *Redirect, format string, args ...any) error {
	st := status.Newf(codes.Unavailable, format, args...)
	detailed, err := st.WithDetails(to)
	if err != nil {
		return st.Err()
	}
	return detailed.Err()
}

// RedirectOf returns the leader address in the details of err, or "".
func RedirectOf(err error) string {
	for _, d := range status.Convert(err).Details() {
		if r, ok := d.(*Redirect); ok {
			return r.WorkerAddr
		}
	}
	return ""
}

const relayKey = "dpt-relay"

// Relayed returns a context that asks a follower to forward calls to the leader instead of
// redirecting. Use it when the leader is not directly reachable.
func Relayed(ctx context.Context) context.Context {
	return metadata.AppendToOutgoingContext(ctx, relayKey, "leader")
}

// IsRelayed reports whether an incoming call was made with [Relayed].
func IsRelayed(ctx context.Context) bool {
	return len(metadata.ValueFromIncomingContext(ctx, relayKey)) > 0
}
