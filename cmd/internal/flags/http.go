package flags

import (
	"fmt"
	"log/slog"
	"net"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/httpserver"
)

// HTTP are --http, --http-plain and --http-pprof, or --dashboard.
type HTTP struct {
	addr      string
	plain     bool
	pprof     bool
	dashboard bool
}

// Bind adds the flags to the group.
func (f *HTTP) Bind(g *cli.Group) {
	g.String(&f.addr, "http", "`ADDRESS` for /healthz, /readyz, Prometheus' /metrics and a coordinator's dashboard; "+
		"port 0 picks a free one", cli.HostPort).DefaultText("none")
	g.Bool(&f.plain, "http-plain", "answer the first three without TLS beyond this machine too, for probes and "+
		"scrapers")
	g.Bool(&f.pprof, "http-pprof", "serve Go's profiles at /debug/pprof there")
}

// BindDashboard adds --dashboard in place of the others: for programs that people watch on this
// machine.
func (f *HTTP) BindDashboard(g *cli.Group) {
	g.Bool(&f.dashboard, "dashboard", "show the job in a browser; prints the page's address")
}

// Check checks that the address stays on this machine, or that a flag allows more. Call it after
// cmd.Parse.
func (f *HTTP) Check(cmd *cli.Command, security *TLS) error {
	if f.dashboard {
		f.addr = "127.0.0.1:0"
	}
	if f.addr == "" {
		for _, name := range []string{"http-plain", "http-pprof"} {
			if cmd.Changed(name) {
				return cmd.Usagef("--%s without --http, want the address of the port with it", name)
			}
		}
		return nil
	}
	if f.plain {
		return nil
	}
	return security.Check(cmd, Address{Flag: "http", Addr: f.addr})
}

// Open listens and serves. It returns nil without --http. security are the flags that secure comes
// from.
func (f *HTTP) Open(
	program string, secure *auth.Transport, security *TLS, logger *slog.Logger,
) (*httpserver.Server, error) {
	if f.addr == "" {
		return nil, nil
	}
	l, err := net.Listen("tcp", f.addr)
	if err != nil {
		return nil, fmt.Errorf("--http %s: %w", f.addr, err)
	}
	host, _, _ := net.SplitHostPort(f.addr)
	p := httpserver.Start(l, httpserver.Config{
		Program: program, Version: cli.Version(), Host: host, TLS: secure,
		PlainProbes: f.plain, Insecure: security.insecure, Pprof: f.pprof, Logger: logger,
	})
	logger.Info("serving health, readiness and metrics", "address", "http://"+p.Addr())
	return p, nil
}
