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

// access says who may read what; see the package's documentation.
type access struct {
	secure   *auth.Transport
	plain    bool   // --http-plain
	insecure bool   // --insecure
	host     string // of --http
}

// withHeaders adds what every answer has: no browser guesses its type, keeps it, frames it, or runs
// anything in it. A page that needs more replaces the policy.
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

// forProbes lets everybody read who needs no certificate for health and metrics, and everybody with
// any certificate.
func (a access) forProbes(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && !a.plain && !a.insecure && !fromThisMachine(r) {
			refuse(w, "without TLS this is for this machine only, want HTTPS with a certificate, or --http-plain")
			return
		}
		h.ServeHTTP(w, r)
	})
}

// forUsers lets those read and change who may do so at the jobs service.
func (a access) forUsers(h http.Handler) http.Handler {
	return guard(a.host, http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch {
		case r.TLS != nil: // the handshake has verified a certificate
			if err := a.secure.Policy().Check(r.TLS.PeerCertificates[0], auth.User); err != nil {
				refuse(w, err.Error())
				return
			}
		case a.secure.Enabled():
			refuse(w, "this program uses TLS, want HTTPS and a certificate with the role user (dpt certs --role user)")
			return
		case !a.insecure && !fromThisMachine(r):
			refuse(w, "without TLS this is for this machine only, want TLS, a tunnel to this machine, or --insecure")
			return
		}
		h.ServeHTTP(w, r)
	}))
}

// refuse answers a client that may not read this.
func refuse(w http.ResponseWriter, why string) { http.Error(w, why, http.StatusForbidden) }

// fromThisMachine reports whether the client is a process on this machine, such as kubectl's
// port-forward or a tunnel's end.
func fromThisMachine(r *http.Request) bool {
	host, _, err := net.SplitHostPort(r.RemoteAddr)
	ip := net.ParseIP(host)
	return err == nil && ip != nil && ip.IsLoopback()
}

// guard keeps other websites out that the user's browser has open. They can neither send a request
// that changes something (http.CrossOriginProtection), nor pass for this port under a name of their
// own that they point here (DNS rebinding).
func guard(host string, h http.Handler) http.Handler {
	h = http.NewCrossOriginProtection().Handler(h)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.TLS == nil && !ownName(r.Host, host) {
			http.Error(w, fmt.Sprintf("found the host %q, want localhost or the IP address of this port", r.Host),
				http.StatusMisdirectedRequest)
			return
		}
		h.ServeHTTP(w, r)
	})
}

// ownName reports whether no website can have the host of a HOST:PORT: an IP address, a name
// without a dot, one below localhost, this machine's own, or the one that --http names.
func ownName(hostport, listening string) bool {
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

// RequireKey lets in who has the address that the command has printed: others on this machine are not
// to act with the user's certificate. The browser keeps the key as a cookie.
func RequireKey(key string, h http.Handler) http.Handler {
	is := func(found string) bool { return subtle.ConstantTimeCompare([]byte(found), []byte(key)) == 1 }
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// Browsers have the cookies of all ports in common, and each dashboard has a port.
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
			http.Error(w, "this page is for who has started dpt dashboard, want the address that it has printed",
				http.StatusForbidden)
			return
		}
		h.ServeHTTP(w, r)
	})
}
