package web

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/http/pprof"
	"strings"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/client_golang/prometheus/promhttp"

	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/internal/net/dial"
	"github.com/dptune/dpt/internal/net/guard"
)

const (
	// handlerTimeout allows for a prediction that must load its model first.
	handlerTimeout = 5 * time.Minute
	// closeGrace is how long Close waits for in-flight requests.
	closeGrace = time.Second
	// maxScrapes limits concurrent scrapes.
	maxScrapes = 4
)

// maxConnections reserves most file descriptors for training traffic, even if there are few.
func maxConnections() int { return min(1024, guard.Descriptors()/4) }

// Server is a running HTTP server. It is safe for concurrent use, and methods on nil are no-ops.
type Server struct {
	listener       net.Listener
	access         access
	logger         *slog.Logger
	mux            *http.ServeMux
	registry       *prometheus.Registry
	server         *http.Server
	cancelRequests context.CancelFunc
	serving        sync.WaitGroup

	mu     sync.Mutex
	checks []check
	alive  func() error
	closed []func()
}

// check is a readiness check.
type check struct {
	name string
	run  func() error
}

// Config configures a server. The zero value serves plaintext only on a loopback listener.
type Config struct {
	Program, Version string // Program and Version label the dpt_build_info metric.
	Host             string // Host is an additional name to accept in the Host header.
	TLS              *auth.Transport
	Key              string // Key, if set, is what a loopback client without a certificate needs for pages.
	PlainProbes      bool   // PlainProbes serves probes and metrics to remote clients without TLS.
	Insecure         bool   // Insecure serves everything to remote clients unless TLS or PlainProbes is set.
	PrivateMetrics   bool   // PrivateMetrics protects /metrics like a page.
	Pprof            bool   // Pprof enables /debug/pprof.
	Logger           *slog.Logger
}

// Start serves HTTP on l until Close, which also closes l.
func Start(l net.Listener, cfg Config) *Server {
	logger := cmp.Or(cfg.Logger, slog.New(slog.DiscardHandler))
	a := access{
		secure: cmp.Or(cfg.TLS, auth.Plain(logger)), plain: cfg.PlainProbes, insecure: cfg.Insecure, host: cfg.Host,
		key: cfg.Key, local: isLoopback(l.Addr().String()),
	}
	ctx, cancelRequests := context.WithCancel(context.Background())

	p := &Server{
		listener:       l,
		access:         a,
		logger:         logger,
		mux:            http.NewServeMux(),
		registry:       prometheus.NewRegistry(),
		cancelRequests: cancelRequests,
	}

	p.server = NewGuardedServer(p.mux, handlerTimeout, logger)
	p.server.BaseContext = func(net.Listener) context.Context { return ctx }
	p.mux.Handle("GET /healthz", a.forProbes(http.HandlerFunc(p.serveLiveness)))
	p.mux.Handle("GET /readyz", a.forProbes(http.HandlerFunc(p.serveReadiness)))

	if a.key != "" {
		p.mux.Handle(keyPrefix+"{key}/", a.belowKey(p.mux))
	}

	protect := a.forProbes
	if cfg.PrivateMetrics {
		protect = a.forUsers
	}
	p.mux.Handle("GET /metrics", protect(promhttp.HandlerFor(p.registry, promhttp.HandlerOpts{
		ErrorLog:            slog.NewLogLogger(logger.Handler(), slog.LevelWarn),
		ErrorHandling:       promhttp.ContinueOnError,
		MaxRequestsInFlight: maxScrapes,
	})))

	if cfg.Pprof {
		p.handleProfiles()
	}

	p.registerProcess(cfg.Program, cfg.Version)
	p.start()
	return p
}

// start serves HTTP and, if TLS is enabled, HTTPS on the same port.
func (p *Server) start() {
	l := guard.Fair(p.listener, maxConnections(), p.logger)
	serve := func(l net.Listener) {
		p.serving.Go(func() {
			err := p.server.Serve(l)
			if !errors.Is(err, http.ErrServerClosed) && !errors.Is(err, net.ErrClosed) {
				p.logger.Error("HTTP server stopped", "address", p.Addr(), "reason", err)
			}
		})
	}

	if !p.access.secure.Enabled() {
		serve(l)
		return
	}

	plain, secure := split(l, &p.serving)
	serve(plain)
	serve(tls.NewListener(secure, p.access.secure.Server("http/1.1")))
}

// Addr returns the HOST:PORT for local clients.
func (p *Server) Addr() string {
	if p == nil {
		return ""
	}
	return dial.LocalAddr(p.listener.Addr())
}

// URL returns the URL of a page for local clients. path has no leading slash.
func (p *Server) URL(path string) string {
	if p != nil && p.usesKey() {
		return "http://" + p.Addr() + keyPrefix + p.access.key + "/" + path
	}
	return p.PublicURL(path)
}

func (p *Server) usesKey() bool { return p.access.key != "" && isLoopback(p.Addr()) }

// PublicURL is like URL, but omits the access key, so it may be logged.
func (p *Server) PublicURL(path string) string {
	switch {
	case p == nil:
		return ""
	case p.access.secure.Enabled() && !p.usesKey():
		return "https://" + p.Addr() + "/" + path
	}
	return "http://" + p.Addr() + "/" + path
}

// AddCheck adds a readiness check. run returns nil when ready. It must not block and may be called
// concurrently.
func (p *Server) AddCheck(name string, run func() error) {
	if p == nil {
		return
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.checks = append(p.checks, check{name, run})
}

// Register adds collectors to /metrics. It panics on duplicate metrics.
func (p *Server) Register(list ...prometheus.Collector) {
	if p != nil {
		p.registry.MustRegister(list...)
	}
}

// Handle registers a page that requires user access. Streaming handlers must return when the
// request's context is canceled.
func (p *Server) Handle(pattern string, h http.Handler) {
	if p != nil {
		p.mux.Handle(pattern, p.access.forUsers(h))
	}
}

// Close shuts down the server and waits for its goroutines.
func (p *Server) Close() error {
	if p == nil {
		return nil
	}

	p.cancelRequests()
	ctx, cancel := context.WithTimeout(context.Background(), closeGrace)
	defer cancel()

	err := p.server.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		err = p.server.Close()
	}

	p.serving.Wait()

	p.mu.Lock()
	defer p.mu.Unlock()
	for _, f := range p.closed {
		f()
	}
	return err
}

// AfterClose makes Close call f.
func (p *Server) AfterClose(f func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.closed = append(p.closed, f)
}

// SetLiveness makes /healthz fail while alive returns an error.
func (p *Server) SetLiveness(alive func() error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.alive = alive
}

func (p *Server) serveLiveness(w http.ResponseWriter, _ *http.Request) {
	p.mu.Lock()
	alive := p.alive
	p.mu.Unlock()
	if alive != nil {
		if err := alive(); err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
	}
	fmt.Fprintln(w, "ok")
}

// serveReadiness writes one line per check.
func (p *Server) serveReadiness(w http.ResponseWriter, _ *http.Request) {
	p.mu.Lock()
	checks := p.checks
	p.mu.Unlock()

	var text strings.Builder
	ready := len(checks) > 0
	if !ready {
		text.WriteString("the program is starting\n")
	}

	for _, c := range checks {
		if err := c.run(); err != nil {
			ready = false
			fmt.Fprintf(&text, "%s: %v\n", c.name, err)
			continue
		}
		fmt.Fprintf(&text, "%s: ok\n", c.name)
	}

	if !ready {
		w.WriteHeader(http.StatusServiceUnavailable)
	}
	_, _ = w.Write([]byte(text.String()))
}

// registerProcess registers the build, Go runtime and process metrics.
func (p *Server) registerProcess(program, version string) {
	info := prometheus.NewGauge(prometheus.GaugeOpts{
		Name:        "dpt_build_info",
		Help:        "Always 1, labeled with the program and its version.",
		ConstLabels: prometheus.Labels{"program": program, "version": version},
	})
	info.Set(1)
	p.Register(info, collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
}

// handleProfiles adds /debug/pprof. It omits the command line, which may contain a join token.
func (p *Server) handleProfiles() {
	p.Handle("/debug/pprof/", http.HandlerFunc(pprof.Index))
	p.Handle("/debug/pprof/profile", http.HandlerFunc(pprof.Profile))
	p.Handle("/debug/pprof/symbol", http.HandlerFunc(pprof.Symbol))
	p.Handle("/debug/pprof/trace", http.HandlerFunc(pprof.Trace))
}
