package httpapi

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"sync"
	"time"

	"golang.org/x/net/netutil"

	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

const (
	// maxConnections bounds the open connections.
	maxConnections = 4096
	// readTimeout bounds the wait for a whole request.
	readTimeout = 30 * time.Second
	// writeGrace is how long an answer may take to be sent.
	writeGrace  = 30 * time.Second
	idleTimeout = 2 * time.Minute
)

// Options are what a Server works with.
type Options struct {
	Library *Library
	Batcher *serving.Batcher
	Asker   pipeline.Preprocessor
	// MaxBody bounds a request in bytes.
	MaxBody int64
	// Timeout bounds the time from a request to its answer.
	Timeout time.Duration
	// TLS enables HTTPS.
	TLS *tls.Config
	// AuthorizeCertificate decides whether a client certificate grants access. If it is nil, client
	// certificates are ignored.
	AuthorizeCertificate func(*x509.Certificate) error
	// Tokens are those of which a client needs one; nil: everybody who reaches the port may ask.
	Tokens  *Tokens
	Metrics *Metrics
	Logger  *slog.Logger
}

// Server answers over HTTP.
type Server struct {
	Options
	listener net.Listener
	http     *http.Server
	served   sync.WaitGroup
	failed   chan error
}

// Serve starts a server on a listener.
func Serve(l net.Listener, o Options) *Server {
	s := &Server{Options: o, listener: l, failed: make(chan error, 1)}
	s.http = &http.Server{
		Handler:           s.handler(),
		ReadHeaderTimeout: readTimeout,
		ReadTimeout:       readTimeout,
		WriteTimeout:      o.Timeout + writeGrace,
		IdleTimeout:       idleTimeout,
		MaxHeaderBytes:    64 << 10,
		ErrorLog:          slog.NewLogLogger(o.Logger.Handler(), slog.LevelDebug),
	}
	l = netutil.LimitListener(l, maxConnections)
	if o.TLS != nil {
		l = tls.NewListener(l, o.TLS)
	}
	s.served.Go(func() {
		if err := s.http.Serve(l); !errors.Is(err, http.ErrServerClosed) {
			s.failed <- fmt.Errorf("serve on %s: %w", s.Addr(), err)
		}
	})
	return s
}

// Addr is the HOST:PORT at which a client on this machine reaches the server.
func (s *Server) Addr() string {
	if tcp, ok := s.listener.Addr().(*net.TCPAddr); ok && tcp.IP.IsUnspecified() {
		return fmt.Sprintf("127.0.0.1:%d", tcp.Port)
	}
	return s.listener.Addr().String()
}

// URL is the address of the page.
func (s *Server) URL() string {
	if s.TLS != nil {
		return "https://" + s.Addr() + "/"
	}
	return "http://" + s.Addr() + "/"
}

// Failed receives the error after which the port takes no more connections.
func (s *Server) Failed() <-chan error { return s.failed }

// Stop takes no more requests, and waits until those that are under way are answered, or grace is
// over: then it breaks them off.
func (s *Server) Stop(grace time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), grace)
	defer cancel()
	err := s.http.Shutdown(ctx)
	if errors.Is(err, context.DeadlineExceeded) {
		s.Logger.Warn("requests broken off", "after", grace)
		err = s.http.Close()
	}
	s.served.Wait()
	return err
}

// handler is the table of requests.
func (s *Server) handler() http.Handler {
	mux := http.NewServeMux()
	for pattern, f := range map[string]func(w http.ResponseWriter, r *http.Request) error{
		"GET /v1/models":        s.listModels,
		"GET /v1/models/{name}": s.showModel,
		"POST /v1/completions":  s.complete,
		"POST /v1/generate":     s.generate,
		"POST /v1/classify":     s.classify,
		"POST /v1/score":        s.score,
	} {
		mux.Handle(pattern, s.endpoint(pattern, f))
	}
	for _, name := range pageFiles {
		mux.Handle("GET /"+name, servePage(name))
	}
	mux.Handle("GET /{$}", servePage("page.html"))
	return withHeaders(http.NewCrossOriginProtection().Handler(mux))
}

// withHeaders adds what every answer has: no browser guesses its type, keeps it, frames it, or runs
// anything in it but this server's own files.
func withHeaders(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Content-Security-Policy",
			"default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; frame-ancestors 'none'")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("Cache-Control", "no-store")
		h.ServeHTTP(w, r)
	})
}

// endpoint checks who asks, bounds the request, and answers an error of f as JSON.
func (s *Server) endpoint(pattern string, f func(w http.ResponseWriter, r *http.Request) error) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		began := time.Now()
		ctx, cancel := context.WithTimeoutCause(r.Context(), s.Timeout, errTimeout)
		defer cancel()
		r = r.WithContext(ctx)
		r.Body = http.MaxBytesReader(w, r.Body, s.MaxBody)
		err := s.authorize(r)
		if err == nil {
			err = f(w, r)
		}
		code := http.StatusOK
		if err != nil {
			code = s.writeError(w, r, err)
		}
		s.Metrics.request(pattern, code, time.Since(began))
	})
}
