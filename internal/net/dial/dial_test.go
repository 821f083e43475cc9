package dial

import (
	"context"
	"errors"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"

	"github.com/dptune/dpt/internal/testutil"
)

// TestMain sets unreachable proxies before any test runs, because the variables are read only once.
func TestMain(m *testing.M) {
	for _, name := range []string{"HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"} {
		os.Setenv(name, "http://127.0.0.1:9")
		os.Setenv(strings.ToLower(name), "http://127.0.0.1:9")
	}
	os.Unsetenv("NO_PROXY")
	os.Unsetenv("no_proxy")
	os.Exit(m.Run())
}

// addresses is a resolver that knows one name, peer.test.
func addresses(ips ...string) Lookup {
	return func(_ context.Context, host string) ([]string, error) {
		if host != "peer.test" || len(ips) == 0 {
			return nil, &net.DNSError{Err: "no such host", Name: host, Server: "10.0.0.53:53", IsNotFound: true}
		}
		return ips, nil
	}
}

// serve accepts connections on 127.0.0.1 until the test ends. It returns the port.
func serve(t *testing.T) (port string) {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { l.Close() })
	_, port, _ = net.SplitHostPort(l.Addr().String())
	return port
}

func TestDialTriesEachAddress(t *testing.T) {
	port := serve(t)
	for name, ips := range map[string][]string{
		"one":               {"127.0.0.1"},
		"refused first":     {"::1", "127.0.0.1"},
		"unreachable first": {"192.0.2.1", "127.0.0.1"}, // a network for documentation (RFC 5737)
	} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
			defer cancel()
			conn, err := Dialer{Lookup: addresses(ips...)}.Dial(ctx, "peer.test:"+port)
			require.NoError(t, err)
			assert.Equal(t, "127.0.0.1:"+port, conn.RemoteAddr().String())

			conn.Close()
		})
	}
}

func TestErrorsNameTheNameAndEachAddress(t *testing.T) {
	d := Dialer{Lookup: addresses("::1", "127.0.0.1", "127.0.0.1")}
	_, err := d.Dial(t.Context(), "peer.test:1")
	var failed *ConnectError
	require.ErrorAs(t, err, &failed, "closed port")
	require.Len(t, failed.Attempts, 2, "closed port, want a ConnectError about two addresses")

	const want = "cannot connect to peer.test:1: [::1]:1: "
	text := err.Error()
	assert.Truef(t, strings.HasPrefix(text, want), "closed port: got %v", err)
	assert.Truef(t, strings.HasSuffix(text, "; 127.0.0.1:1: connect: connection refused"), "closed port: got %v", err)

	_, err = d.Dial(t.Context(), "other.test:1")
	var unresolved *ResolveError
	require.ErrorAs(t, err, &unresolved, "unknown name")
	assert.EqualError(t, err, "cannot resolve other.test: no such host (name server 10.0.0.53:53)", "unknown name")

	_, err = d.Dial(t.Context(), "127.0.0.1:1")
	assert.NotErrorAs(t, err, &failed, "an IP address")
	assert.ErrorContains(t, err, "127.0.0.1:1: connect: connection refused", "an IP address")

	_, err = d.Dial(t.Context(), "peer.test")
	assert.ErrorContains(t, err, "missing port", "no port")

	d.Lookup = func(context.Context, string) ([]string, error) { return nil, nil }
	_, err = d.Targets(t.Context(), "peer.test:1")
	assert.EqualError(t, err, "cannot resolve peer.test: no addresses found", "no address")
}

func TestTargets(t *testing.T) {
	d := Dialer{Lookup: addresses("10.0.0.1", "fd00::1", "10.0.0.1")}
	for addr, want := range map[string][]Target{
		"peer.test:7":    {{"peer.test:7", "10.0.0.1:7"}, {"peer.test:7", "[fd00::1]:7"}},
		"10.0.0.9:7":     {{"10.0.0.9:7", "10.0.0.9:7"}},
		"[fe80::1%lo]:7": {{"[fe80::1%lo]:7", "[fe80::1%lo]:7"}},
		":7":             {{":7", ":7"}},
	} {
		got, err := d.Targets(t.Context(), addr)
		require.NoErrorf(t, err, "targets of %s", addr)
		assert.Equalf(t, want, got, "targets of %s", addr)
	}

	for want, target := range map[string]Target{
		"peer.test:7 (10.0.0.1:7)": {"peer.test:7", "10.0.0.1:7"},
		"10.0.0.1:7":               {"10.0.0.1:7", "10.0.0.1:7"},
		"peer.test:7":              {"peer.test:7", ""},
	} {
		assert.Equalf(t, want, target.String(), "%#v", target)
	}
}

// TestClient dials by name and must bypass the proxies that TestMain sets.
func TestClient(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	server := grpc.NewServer()
	grpc_health_v1.RegisterHealthServer(server, health.NewServer())
	served := make(chan error, 1)
	go func() { served <- server.Serve(l) }()
	t.Cleanup(func() { server.Stop(); assert.NoError(t, <-served) })
	_, port, _ := net.SplitHostPort(l.Addr().String())

	check := func(name string, d Func) error {
		t.Helper()
		ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
		defer cancel()
		conn, err := Client(name+":"+port, d, grpc.WithTransportCredentials(insecure.NewCredentials()))
		require.NoError(t, err)
		defer conn.Close()
		_, err = grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
		return err
	}
	assert.NoError(t, check("peer.test", Dialer{Lookup: addresses("::1", "127.0.0.1")}.Dial))

	// A target is dialed at its own address, whatever its name resolves to.
	target := Target{Name: "peer.test:" + port, Addr: "127.0.0.1:" + port}
	assert.NoError(t, check("peer.test", Dialer{Lookup: addresses()}.DialTarget(target)))

	err = check("other.test", Dialer{Lookup: addresses()}.Dial)
	const want = "cannot resolve other.test: no such host (name server 10.0.0.53:53)"
	require.Error(t, err)
	assert.Equal(t, want, Reason(err))
}

func TestReason(t *testing.T) {
	got := Reason(errors.New("plain"))
	assert.Equalf(t, "plain", got, "reason %q of an error that is not gRPC's", got)

	for _, test := range []struct{ message, want string }{
		{"no leader", "no leader"},
		{`connection error: desc = "transport: Error while dialing: a \"b\" c"`, `a "b" c`},
		{`connection error: desc = "transport: authentication handshake failed: no"`, "no"},
		{`connection error: desc = "error reading server preface: http2: frame too large"`,
			"the server does not speak gRPC; check the port"},
		{"connection error: desc = torn", "connection error: desc = torn"},
	} {
		assert.Equalf(t, test.want, Reason(unavailable(test.message)), "of %q", test.message)
	}
}

func TestLocalIP(t *testing.T) {
	d := Dialer{Lookup: addresses("127.0.0.1")}
	ip, err := d.LocalIP(t.Context(), "peer.test:1")
	require.NoError(t, err)
	assert.Equal(t, "127.0.0.1", ip)

	var unresolved *ResolveError
	_, err = d.LocalIP(t.Context(), "other.test:1")
	assert.ErrorAs(t, err, &unresolved, "towards an unknown name")
}

// TestNothingElseDials finds connections that other packages make on their own: those would use a
// proxy, or verify an address in place of its name.
func TestNothingElseDials(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	sources := testutil.ProjectFiles(t, root, ".go")
	require.Contains(t, sources, "worker/worker.go")

	for _, name := range sources {
		if strings.HasPrefix(name, "internal/net/dial/") || strings.HasSuffix(name, "_test.go") {
			continue
		}
		text := string(testutil.ReadFile(t, root, name))
		for _, call := range []string{
			"grpc.NewClient(", "grpc.Dial(", "grpc.DialContext(", "net.Dial", "tls.Dial", "http.Get(",
			"http.DefaultClient", "http.Client{",
		} {
			assert.NotContainsf(t, text, call, "%s, want the connection made by internal/net/dial", name)
		}
	}
}

func unavailable(message string) error { return status.Error(codes.Unavailable, message) }
