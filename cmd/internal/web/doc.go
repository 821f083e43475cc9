// Package web holds what every HTTP port shares: the hardened server, the theme of the pages, and
// [Server], which serves a process's monitoring endpoints and web pages.
//
//	/healthz       200 unless the process has stalled
//	/readyz        200 if all checks pass, otherwise 503 with the reasons
//	/metrics       Prometheus metrics
//	/debug/pprof/  Go profiles, if enabled
//
// Call [Start] before slow initialization, so that liveness probes succeed during it. A server is
// not ready until it has at least one check.
//
// # Access control
//
// HTTP and HTTPS share one port. Health checks and metrics are open on a loopback listener, to any
// valid certificate and, with [Config.PlainProbes], to all clients. Other pages require the user
// role, or a loopback client that puts /key/ and [Config.Key] before their path. Without TLS and a
// key, they require a loopback listener, or [Config.Insecure] without PlainProbes.
// [Config.PrivateMetrics] makes /metrics such a page.
package web
