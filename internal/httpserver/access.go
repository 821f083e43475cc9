package httpserver

import (
	"crypto/subtle"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"

	"github.com/dptune/dpt/coordinator/auth"
)

// access enforces the rules in the package documentation.
type access struct {
	secure   *auth.Transport
	plain    bool
	insecure bool
	host     string
}

// withHeaders disables MIME sniffing, caching, framing and scripts. Handlers may override the
// headers.
func withHeaders(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		header := w.Header()
		header.Set("Content-Security-Policy", "default-src 'none'; frame-ancestors 'none'")
		header.Set("X-Frame-Options", "DENY")
		header.Set("X-Content-Type-Options", "nosniff")
		header.Set("Referrer-Policy", "no-referrer")
		header.Set("Cache-Control", "no-store")
		h.ServeHTTP(w, r)
	})
}

// forProbes protects the health and metrics endpoints, which accept any valid certificate.
func (a access) forProbes(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && !a.plain && !a.insecure && !fromLoopback(r) {
			forbid(w, "remote access requires HTTPS with a client certificate, unless plaintext probes are enabled")
			return
		}
		h.ServeHTTP(w, r)
	})
}

// forUsers applies the same authorization as the jobs service.
func (a access) forUsers(h http.Handler) http.Handler {
	return guard(a.host, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.TLS != nil: // The handshake verified the certificate.
			if err := a.secure.Policy().Check(r.TLS.PeerCertificates[0], auth.User); err != nil {
				forbid(w, err.Error())
				return
			}
		case a.secure.Enabled():
			forbid(w, "use HTTPS with a client certificate that has the user role")
			return
		case !a.insecure && !fromLoopback(r):
			forbid(w, "remote access requires TLS; enable it or connect through a tunnel")
			return
		}
		h.ServeHTTP(w, r)
	}))
}

func forbid(w http.ResponseWriter, why string) { http.Error(w, why, http.StatusForbidden) }

// fromLoopback reports whether the client is local, which includes tunnels and port forwarding.
func fromLoopback(r *http.Request) bool {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	ip := net.ParseIP(host)
	return err == nil && ip != nil && ip.IsLoopback()
}

// guard protects against cross-site request forgery and DNS rebinding.
func guard(host string, h http.Handler) http.Handler {
	h = http.NewCrossOriginProtection().Handler(h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && !trustedHost(r.Host, host) {
			http.Error(w, fmt.Sprintf("got host %q, want localhost or this server's IP address", r.Host),
				http.StatusMisdirectedRequest)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// trustedHost reports whether a Host header cannot belong to a third-party site: it is an IP
// address, a single-label name, a .localhost name, this machine's name or the listen host.
func trustedHost(hostport, listening string) bool {
	host := hostport
	if h, _, err := net.SplitHostPort(hostport); err == nil {
		host = h
	}
	host = strings.ToLower(strings.TrimSuffix(strings.Trim(host, "[]"), "."))
	if host == "" || net.ParseIP(host) != nil || !strings.Contains(host, ".") || strings.HasSuffix(host, ".localhost") {
		return host != ""
	}
	own, err := os.Hostname()
	return strings.EqualFold(host, listening) || err == nil && strings.EqualFold(host, own)
}

// RequireKey admits only browsers that have opened a URL with ?key=key, and stores the key in a
// cookie. This stops other local users from acting with the owner's certificate.
func RequireKey(key string, h http.Handler) http.Handler {
	is := func(found string) bool { return subtle.ConstantTimeCompare([]byte(found), []byte(key)) == 1 }
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Cookies are shared across ports, so include the port in the name.
		_, port, _ := net.SplitHostPort(r.Host)
		name := "dpt-dashboard-" + port
		if r.Method == http.MethodGet && is(r.URL.Query().Get("key")) {
			http.SetCookie(w, &http.Cookie{
				Name: name, Value: key, Path: "/", HttpOnly: true, SameSite: http.SameSiteStrictMode,
			})
			http.Redirect(w, r, r.URL.Path, http.StatusSeeOther)
			return
		}
		if c, err := r.Cookie(name); err != nil || !is(c.Value) {
			http.Error(w, "missing or invalid key; open the URL that dpt dashboard printed",
				http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
