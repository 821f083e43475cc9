package flags

import (
	"crypto/rand"
	"io"
	"log/slog"
	"net"
	"os"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/security"
	"github.com/dptune/dpt/cmd/internal/web"
	"github.com/dptune/dpt/coordinator/auth"
)

// HTTP holds the flags of the monitoring server.
type HTTP struct {
	addr      string
	plain     bool
	pprof     bool
	dashboard bool
	implied   bool // implied is set if --dashboard alone has opened the port.
}

// Bind adds the flags to the group.
func (f *HTTP) Bind(g *cli.Group) {
	g.String(&f.addr, "http", "serve /healthz, /readyz, /metrics and a coordinator's dashboard on `ADDRESS`; port 0 "+
		"picks a free port", cli.HostPort).DefaultText("none")
	g.Bool(&f.plain, "http-plain", "serve only health checks and metrics to remote clients without TLS")
	g.Bool(&f.pprof, "http-pprof", "serve Go profiles at /debug/pprof")
}

// BindDashboard adds --dashboard, which serves on a free loopback port unless --http is set.
func (f *HTTP) BindDashboard(g *cli.Group) {
	g.Bool(&f.dashboard, "dashboard", "serve a dashboard and print its URL")
}

// Check rejects a non-loopback address unless TLS, --http-plain or --insecure allows it.
func (f *HTTP) Check(cmd *cli.Command, credentials security.Credentials) error {
	if f.dashboard && f.addr == "" {
		f.addr = "127.0.0.1:0"
		f.implied = true
	}

	if f.addr == "" {
		return cmd.Refuse("without --http", "http-plain", "http-pprof")
	}

	if f.plain {
		return nil
	}
	return credentials.CheckListen(cmd, "http", f.addr)
}

// Open starts the server. It returns nil if no address is set. logger writes to log.
func (f *HTTP) Open(
	program string, secure *auth.Transport, mode security.Mode, logger *slog.Logger, log io.Writer,
) (*web.Server, error) {
	if f.addr == "" {
		return nil, nil
	}

	l, err := cli.Listen("http", f.addr)
	if err != nil {
		return nil, err
	}

	host, _, _ := net.SplitHostPort(f.addr)
	key := rand.Text()
	if mode == security.Insecure && !f.plain {
		key = ""
	}
	p := web.Start(l, web.Config{
		Program: program, Version: cli.Version(), Host: host, TLS: secure, Key: key,
		PlainProbes: f.plain, Insecure: mode == security.Insecure, PrivateMetrics: f.implied,
		Pprof: f.pprof, Logger: logger,
	})
	if !f.dashboard {
		logger.Info("serving health, readiness and metrics", "address", "http://"+p.Addr())
	}
	if f.pprof {
		LogURL(p, "debug/pprof/", "serving profiles", logger, log)
	}

	return p, nil
}

// LogURL logs the URL of a page with a logger that writes to log. Unless that is a terminal, a URL
// with an access key goes to a private file instead, which lasts as long as the server.
func LogURL(p *web.Server, page, message string, logger *slog.Logger, log io.Writer) {
	url := p.URL(page)
	address := p.PublicURL(page)
	if url == address || cli.MayShowSecret(log) {
		logger.Info(message, "address", url)
		return
	}

	host, _ := os.Hostname() // Machines may share a home directory.
	_, port, _ := net.SplitHostPort(p.Addr())
	path, err := security.SavePrivate(host+"-"+port+"-"+strings.ReplaceAll(page, "/", "-")+"url", url)
	if err != nil { // A job must not fail for want of a page.
		logger.Warn("failed to save the access key of a page", "address", address, "reason", err,
			"remedy", "set DPT_TLS_DIR to a private, writable directory")
		return
	}
	p.AfterClose(func() { _ = os.Remove(path) })
	logger.Info(message+"; the URL with its access key is in a private file", "address", address, "url_file", path)
}
