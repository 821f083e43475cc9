package web

import (
	"context"
	"crypto/subtle"
	"net"
	"net/http"

	"github.com/dptune/dpt/coordinator/auth"
)

// access enforces the rules in the package documentation.
type access struct {
	secure   *auth.Transport
	plain    bool
	insecure bool
	host     string
	key      string
	// local is set if the port listens only on loopback. On any other port, a loopback source address
	// proves nothing, because the sidecar of a service mesh delivers remote requests from one.
	local bool
}

// forProbes protects the health and metrics endpoints, which accept any valid certificate.
func (a access) forProbes(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && !a.plain && !a.insecure && !a.isLocal(r) {
			forbid(w, "this port requires HTTPS with a client certificate, unless plaintext probes are enabled")
			return
		}
		h.ServeHTTP(w, r)
	})
}

// forUsers applies the same authorization as the job service.
func (a access) forUsers(h http.Handler) http.Handler {
	return CheckHost(a.host, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.TLS != nil && auth.TokenOf(r.TLS.PeerCertificates[0]) != "": // Its token may be revoked.
			forbid(w, "this port accepts no tokens; use dpt dashboard")
			return
		case r.TLS != nil: // The handshake verified the certificate.
			if err := a.secure.Policy().Check(r.TLS.PeerCertificates[0], auth.User); err != nil {
				forbid(w, err.Error())
				return
			}
		case a.key != "" && isLoopback(r.RemoteAddr):
			if r.Context().Value(hasKey{}) == nil {
				forbid(w, wrongKey)
				return
			}
		case a.secure.Enabled():
			forbid(w, "use HTTPS with a client certificate that has the user role")
			return
		case (a.plain || !a.insecure) && !a.isLocal(r): // Plain probes grant nothing else.
			forbid(w, "remote access requires TLS; enable it or connect through a tunnel")
			return
		}
		h.ServeHTTP(w, r)
	}))
}

func (a access) isLocal(r *http.Request) bool { return a.local && isLoopback(r.RemoteAddr) }

func forbid(w http.ResponseWriter, why string) { http.Error(w, why, http.StatusForbidden) }

// isLoopback reports whether a HOST:PORT is local, which includes tunnels and port forwarding.
func isLoopback(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return err == nil && ip != nil && ip.IsLoopback()
}

// keyPrefix precedes the access key in a URL's path. The key stops other local users from acting with
// the owner's certificate. It is not kept in a cookie, which a browser would send to every port of the
// host. A page must therefore use relative URLs.
const keyPrefix = "/key/"

const wrongKey = "missing or invalid key; open the URL that the command printed"

// hasKey is the context key of a request whose path began with the access key.
type hasKey struct{}

// belowKey serves the paths of h below the access key.
func (a access) belowKey(h http.Handler) http.Handler {
	h = http.StripPrefix(keyPrefix+a.key, h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if subtle.ConstantTimeCompare([]byte(r.PathValue("key")), []byte(a.key)) != 1 || !isLoopback(r.RemoteAddr) {
			forbid(w, wrongKey)
			return
		}
		h.ServeHTTP(w, r.WithContext(context.WithValue(r.Context(), hasKey{}, true)))
	})
}
