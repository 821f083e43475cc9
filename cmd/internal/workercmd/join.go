package workercmd

import (
	"context"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/worker"
)

// findCredentials selects a local job's secret, a join token, the TLS flags, or else this user's
// credentials.
func (f *workerFlags) findCredentials(cmd *cli.Command) (err error) {
	if inherited, err := f.security.InheritJobSecret(); inherited || err != nil {
		return err
	}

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
// credentials, so that their start order does not matter. Once the worker has joined, it keeps its
// credentials.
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
			replaced = replaced && !f.joined.Load()
			if replaced {
				stop()
			}
		})

		err = run(runCtx, secure)
		stop()
		watching.Wait()

		// The coordinator may have rejected the worker before the watcher noticed it.
		found, changed := f.security.RefreshLocal(f.coord)
		newCredentials := replaced || changed && !f.joined.Load()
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

// joinObserver records whether the worker has ever joined.
type joinObserver struct {
	worker.Observer
	joined *atomic.Bool
}

func (o joinObserver) Joined(joined bool) {
	if joined {
		o.joined.Store(true)
	}
	o.Observer.Joined(joined)
}
