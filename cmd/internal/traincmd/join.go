package traincmd

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/internal/dial"
)

// joinAddrs returns the addresses that workers should dial. The other replicas are assumed to use
// the same port as this one.
func (o *options) joinAddrs(ctx context.Context, listening net.Addr) []string {
	host, port, _ := net.SplitHostPort(o.workerAddr(listening))
	if net.ParseIP(host).IsUnspecified() {
		host = ownIP(ctx)
	}
	addrs := []string{net.JoinHostPort(host, port)}

	for _, v := range o.peers {
		id, raft, _ := strings.Cut(v, "=")
		host, _, _ := net.SplitHostPort(raft)
		if addr := net.JoinHostPort(host, port); id != o.id && !slices.Contains(addrs, addr) {
			addrs = append(addrs, addr)
		}
	}

	return addrs
}

// ownIP returns this machine's address on its default route or else on any network.
func ownIP(ctx context.Context) string {
	if ip, err := (dial.Dialer{}).LocalIP(ctx, "192.0.2.1:9"); err == nil { // No packet is sent.
		return ip
	}
	addrs, _ := net.InterfaceAddrs()
	for _, a := range addrs {
		if network, ok := a.(*net.IPNet); ok && network.IP.IsGlobalUnicast() {
			return network.IP.String()
		}
	}
	return "127.0.0.1"
}

// printJoinCommand creates a token once there is a leader, and prints the worker's command. This is
// the only output that contains the token.
func printJoinCommand(ctx context.Context, tokens coordpb.TokensClient, log cli.Log, logger *slog.Logger, w io.Writer) {
	for {
		t, err := tokens.Create(ctx, &coordpb.CreateToken{TtlSeconds: int64(auth.DefaultTokenTTL.Seconds())})
		switch {
		case err == nil && log.JSON():
			logger.Info("to add a worker, run the command on any machine", "command", flags.JoinCommand(t))
		case err == nil:
			fmt.Fprintf(w, "To add a worker, run this on any machine within %.0f hours:\n\n    %s\n\n",
				auth.DefaultTokenTTL.Hours(), flags.JoinCommand(t))
		case ctx.Err() != nil:
		case client.IsUnavailable(err):
			select {
			case <-time.After(100 * time.Millisecond):
				continue
			case <-ctx.Done():
			}
		default:
			logger.Warn("failed to create a join token; run dpt token create", "reason", dial.Reason(err))
		}

		return
	}
}
