package workercmd

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
)

// findCredentials selects a join token, the TLS flags, or else this user's credentials.
func (f *workerFlags) findCredentials(cmd *cli.Command) (err error) {
	f.token, err = f.tokenFlags.Read(cmd)
	if err != nil {
		return err
	}
	if f.token != nil {
		return f.security.RequireAuthority(cmd, "a join token")
	}

	f.local = f.security.Unset()
	return f.security.FindLocal(f.coord)
}

// runFunc runs the worker until the job ends or ctx is done.
type runFunc func(ctx context.Context, secure *auth.Transport) error

// withLocalCredentials calls run again whenever a coordinator on this machine starts with other
// credentials, so that their start order does not matter.
func (f *workerFlags) withLocalCredentials(ctx context.Context, logger *slog.Logger, run runFunc) error {
	for {
		secure, err := f.security.OpenWhenValid(ctx, logger)
		if err != nil {
			return err
		}

		var watching sync.WaitGroup
		runCtx, stop := context.WithCancel(ctx)
		replaced := false
		watching.Go(func() {
			_, replaced = f.security.AwaitLocal(runCtx, f.coord)
			stop()
		})

		err = run(runCtx, secure)
		stop()
		watching.Wait()

		// The coordinator may have rejected the worker before the watcher noticed it.
		found, changed := f.security.RefreshLocal(f.coord)
		newCredentials := changed || replaced
		if err == nil || ctx.Err() != nil || !newCredentials {
			return err
		}
		if changed {
			logger.Info("a coordinator has started on this machine; using its certificate")
			f.security = found
		}
	}
}

// withCredentials calls run with the worker's transport. With a token, it first joins the cluster,
// and then renews the certificate until run returns.
func (f *workerFlags) withCredentials(ctx context.Context, logger *slog.Logger, run runFunc) error {
	if f.local {
		return f.withLocalCredentials(ctx, logger, run)
	}
	if f.token == nil {
		secure, err := f.security.OpenWhenValid(ctx, logger)
		if err != nil {
			return err
		}
		return run(ctx, secure)
	}

	connect := func(creds credentials.TransportCredentials) (grpc.ClientConnInterface, error) {
		return client.New(client.Config{Endpoints: f.endpoints, Credentials: creds, RetryTimeout: time.Nanosecond})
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
