package workercmd

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/internal/fsutil"
)

// readToken returns the token in --token or --token-file, or nil. The flags do not validate it,
// because their errors would quote it.
func (f *workerFlags) readToken(cmd *cli.Command) (*auth.Token, error) {
	text := f.tokenText
	source := "--token"
	if f.tokenFile != "" {
		data, err := fsutil.ReadFile(f.tokenFile)
		if err != nil {
			return nil, fmt.Errorf("--token-file: %w", err)
		}
		text = string(data)
		source = "--token-file " + f.tokenFile
	} else if !cmd.Changed("token") {
		return nil, nil
	}

	token, err := auth.ParseToken(text)
	if err != nil {
		return nil, cmd.Usagef("%s: %v", source, err)
	}
	return &token, f.security.UseToken(cmd)
}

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
