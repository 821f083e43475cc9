package workercmd

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
)

// withCredentials calls run with the worker's transport. With a token, it first joins the cluster,
// and then renews the certificate until run returns.
func (f *workerFlags) withCredentials(
	ctx context.Context, logger *slog.Logger, run func(context.Context, *auth.Transport) error,
) error {
	if f.token == nil {
		secure, err := f.security.Open(logger)
		if err != nil {
			return err
		}
		return run(ctx, secure)
	}

	connect := func(creds credentials.TransportCredentials) (grpc.ClientConnInterface, error) {
		return client.New(client.Config{Addrs: f.coord, Credentials: creds, RetryTimeout: time.Nanosecond})
	}

	member, err := auth.Join(ctx, auth.JoinConfig{Addrs: f.coord, Connect: connect, Token: *f.token, Logger: logger})
	if err != nil {
		return err
	}

	var renewing sync.WaitGroup
	defer renewing.Wait()

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	renewing.Go(func() { cancel(member.Renew(ctx)) })
	return run(ctx, member.Transport)
}
