// Package httpserver is the HTTP port of the programs, --http: health, readiness and metrics for
// Kubernetes and Prometheus, profiles, and the pages that a program adds.
//
//	/healthz       200 while the process answers
//	/readyz        200 if every check passes, else 503 with what is awaited
//	/metrics       for Prometheus
//	/debug/pprof/  Go's profiles, with --http-pprof
//
// A program binds Flags, calls Check after cmd.Parse, and Open before anything that takes long, so
// that the process is healthy while it loads. Components then register with the Port:
//
//	port, err := flags.Open("dpt-worker", secure, &security, logger)  // nil without --http
//	defer port.Close()
//	port.AddCheck("model", func() error { return errLoading })        // nil means ready
//	port.Register(collector)                                          // a prometheus.Collector
//	port.Handle("POST /v1/predict", handler)                          // a page, for users only
//
// All methods of a nil Port do nothing, so nobody asks whether there is one. A Port without a check
// is not ready.
//
// # Who may read what
//
// The port takes plain HTTP and HTTPS. Probes and scrapers have no certificate, so health,
// readiness and metrics are for everybody on this machine, and beyond it for everybody with
// --http-plain. Every other page is held to the rule of the jobs service: where the program uses
// TLS, the client needs a certificate with the role user; where it does not, the connection comes
// from this machine, or --insecure allows all. Pages are safe from other websites that the user's
// browser has open: see guard.
package httpserver
