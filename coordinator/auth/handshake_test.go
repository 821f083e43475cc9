package auth

import (
	"crypto/x509"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/internal/net/certs"
	"github.com/dptune/dpt/internal/testutil"
)

func peerOf(info credentials.AuthInfo) *x509.Certificate {
	if tls, ok := info.(credentials.TLSInfo); ok && len(tls.State.PeerCertificates) > 0 {
		return tls.State.PeerCertificates[0]
	}
	return nil
}

// side is one end of a connection.
type side struct {
	leaf  *certs.KeyPair
	cas   []*certs.KeyPair
	plain bool
	after time.Duration // after offsets this side's clock from start.
}

func (s side) open(t *testing.T, r *LogBuffer) *Transport {
	if s.plain {
		return Plain(r.Logger())
	}
	c := newClock()
	conf := open(t, files(t, s.leaf, s.cas...), c, r)
	c.advance(s.after)
	return conf
}

func TestHandshakeRejections(t *testing.T) {
	ours := newCA(t, "ours")
	theirs := newCA(t, "theirs")
	a := newLeaf(t, ours, "a", start)
	b := newLeaf(t, ours, "b", start)
	foreign := newLeaf(t, theirs, "foreign", start)

	// After 22 hours, one certificate has an hour left and the other has expired.
	fresh := side{leaf: newLeaf(t, ours, "fresh", start.Add(-time.Hour)), cas: []*certs.KeyPair{ours},
		after: 22 * time.Hour}
	old := side{leaf: newLeaf(t, ours, "old", start.Add(-3*time.Hour)), cas: []*certs.KeyPair{ours},
		after: 22 * time.Hour}

	for _, test := range []struct {
		name                     string
		server, client           side
		serverReason, clientSays string // Both are empty if the handshake succeeds.
	}{
		{"of one CA", side{leaf: a, cas: []*certs.KeyPair{ours}}, side{leaf: b, cas: []*certs.KeyPair{ours}}, "", ""},
		{"of two CAs that both know", side{leaf: a, cas: []*certs.KeyPair{theirs, ours}},
			side{leaf: foreign, cas: []*certs.KeyPair{ours, theirs}}, "", ""},
		{"no TLS at all", side{plain: true}, side{plain: true}, "", ""},
		{"foreign client", side{leaf: a, cas: []*certs.KeyPair{ours}},
			side{leaf: foreign, cas: []*certs.KeyPair{ours, theirs}},
			`untrusted certificate, \"foreign\": x509: certificate signed by unknown authority`,
			"refused the connection: it does not know the CA that signed this program's certificate (tls: unknown " +
				"certificate authority)"},
		{"foreign server", side{leaf: foreign, cas: []*certs.KeyPair{ours, theirs}},
			side{leaf: a, cas: []*certs.KeyPair{ours}},
			"it refused the connection: it does not accept this program's certificate or its role " +
				"(tls: bad certificate)",
			`has an untrusted certificate, "foreign": x509: certificate signed by unknown authority`},
		{"expired client", fresh, old, `\"old\": x509: certificate has expired or is not yet valid`,
			"refused the connection: it considers this program's certificate expired or not yet valid (tls: " +
				"expired certificate)"},
		{"expired server", old, fresh, "it refused the connection",
			`untrusted certificate, "old": x509: certificate has expired`},
		{"plain client", side{leaf: a, cas: []*certs.KeyPair{ours}}, side{plain: true}, "it does not speak TLS",
			"requires TLS; configure a certificate, key and CA"},
		{"plain server", side{plain: true}, side{leaf: a, cas: []*certs.KeyPair{ours}}, "", "does not speak TLS"},
	} {
		t.Run(test.name, func(t *testing.T) {
			checkMeeting(t, test.server, test.client, test.serverReason, test.clientSays)
		})
	}
}

func checkMeeting(t *testing.T, server, client side, serverReason, clientSays string) {
	t.Helper()
	var serverLog, clientLog LogBuffer
	m, refused := connect(t, server.open(t, &serverLog), client.open(t, &clientLog))
	if serverReason == "" && clientSays == "" {
		assert.NoError(t, m.client)
		assert.NoError(t, refused)
		assert.NotContains(t, serverLog.String()+clientLog.String(), "refused")

		is := func(got, want *x509.Certificate) bool { return got != nil && got.Equal(want) }
		if !server.plain {
			assert.True(t, is(m.clientSaw, server.leaf.Cert), "the sides do not see each other's certificates")
			assert.True(t, is(m.serverSaw, client.leaf.Cert), "the sides do not see each other's certificates")
		}

		return
	}

	var typed *RefusedError
	require.ErrorAs(t, m.client, &typed)
	assert.ErrorContains(t, m.client, clientSays)
	assert.NotContains(t, m.client.Error(), "\n")
	assert.EqualError(t, refused, m.client.Error(), "the client's refusal")

	if client.plain {
		assert.Contains(t, clientLog.String(), "requires TLS", "the client's log omits the rejection")
	} else {
		assert.Contains(t, clientLog.String(),
			`level=WARN msg="connection refused" to="the coordinator" remote=127.0.0.1:`)
	}

	if server.plain {
		return
	}

	assert.Truef(t,
		serverLog.Await(`level=WARN msg="connection refused" port_for=workers remote=127.0.0.1:`, serverReason),
		"the server logs %s, want %q", &serverLog, serverReason)
}

func TestHostsAreVerified(t *testing.T) {
	ca := newCA(t, "ca")
	var log LogBuffer
	conf := open(t, files(t, newLeaf(t, ca, "trainer.example", start), ca), newClock(), &log)
	for host, lastValid := range map[string]bool{
		"trainer.example": true, "127.0.0.1": true, "::1": true, "localhost": true,
		"other.example": false, "10.0.0.1": false, "": false,
	} {
		err := conf.CheckHost(host)
		assert.Equalf(t, lastValid, err == nil, "CheckHost(%q) = %v, want good: %v", host, err, lastValid)

		if host == "" {
			continue
		}

		client, server := net.Pipe()
		addr := net.JoinHostPort(host, "7070")
		creds := conf.ClientCredentials("peer", false)

		served := make(chan error, 1)
		go func() {
			conn, _, err := conf.ServerCredentials("workers").ServerHandshake(server)
			if err == nil {
				_, err = conn.Write([]byte(settingsFrame))
			}
			served <- err
		}()

		_, _, err = creds.ClientHandshake(t.Context(), addr, client)
		refused := creds.Refusal(addr)
		assert.Equalf(t, lastValid, err == nil, "dialed as %q: %v, refusal %v: %v", host, err, refused, lastValid)
		assert.NotEqualf(t, refused != nil, lastValid, "dialed as %q: %v, refusal %v", host, err, refused)
		assert.NoErrorf(t, creds.Refusal(addr), "dialed as %q", host)

		client.Close()
		server.Close()
		t.Logf("dialed as %q, the server ended with %v", host, <-served)
	}
}

func TestClientWithoutACertificateIsRefused(t *testing.T) {
	ca := newCA(t, "ca")
	var log, clientLog LogBuffer
	server := open(t, files(t, newLeaf(t, ca, "a", start), ca), newClock(), &log)
	client := open(t, files(t, newLeaf(t, ca, "b", start), ca), newClock(), &clientLog)
	client.source.lastValid.cert.Certificate = nil // Open would reject a missing certificate.
	m, refused := connect(t, server, client)
	assert.Error(t, m.client, "client error")
	assert.ErrorContains(t, refused, "it requires a client certificate (tls: certificate required)", "client error")
	assert.Truef(t, log.Await(`reason="it presented no certificate"`), "the server logs %s", &log)
}

func TestNetworkErrorsAreNotRejections(t *testing.T) {
	ca := newCA(t, "ca")
	var log LogBuffer
	conf := open(t, files(t, newLeaf(t, ca, "a", start), ca), newClock(), &log)

	l := testutil.Listen(t)
	hungUp := make(chan struct{})
	go func() {
		defer close(hungUp)
		if raw, err := l.Accept(); err == nil {
			raw.Close()
		}
	}()

	raw, err := net.Dial("tcp", l.Addr().String())
	require.NoError(t, err)
	creds := conf.ClientCredentials("peer", true)
	_, _, err = creds.ClientHandshake(t.Context(), l.Addr().String(), raw)
	assert.Error(t, err, "a handshake with a peer that hangs up succeeds")
	assert.Nil(t, creds.Refusal(l.Addr().String()), "a peer that hangs up counts as a refusal")
	<-hungUp

	client, server := net.Pipe()
	client.Close()
	_, _, err = conf.ServerCredentials("workers").ServerHandshake(server)
	assert.Error(t, err, "a handshake without a peer succeeded")
	assert.NotContains(t, log.String(), "WARN", "a silent client caused a warning")
}

func TestRefusalsDoNotFloodTheLog(t *testing.T) {
	var log LogBuffer
	c := newClock()
	d := newRefusalLog(log.Logger(), c.now)
	for range 1000 {
		d.warn("refused")
	}
	n := strings.Count(log.String(), "\n")
	assert.Equalf(t, refusalBurst, n, "%d lines for 1000 refusals at once", n)

	c.advance(refusalEvery)
	d.warn("refused")
	d.warn("refused")
	assert.Equal(t, refusalBurst+1, strings.Count(log.String(), "\n"), "with the number of those not logged")
	assert.Contains(t, log.String(), "suppressed=990", "with the number of those not logged")

	c.advance(-time.Hour) // A backward clock jump neither adds nor removes tokens.
	d.warn("refused")
	c.advance(time.Hour + refusalEvery*refusalBurst*2)
	for range 100 {
		d.warn("refused")
	}
	assert.Equal(t, 2*refusalBurst+1, strings.Count(log.String(), "\n"), "want the burst again after a silence")
}

func TestLinkLocalAddressMatchesItsCertificate(t *testing.T) {
	ca := newCA(t, "ours")
	conf := side{leaf: newLeaf(t, ca, "fe80::1", start), cas: []*certs.KeyPair{ca}}.open(t, new(LogBuffer))
	assert.NoError(t, conf.CheckHost("fe80::1%enp3s0"))
	assert.Error(t, conf.CheckHost("fe80::2%enp3s0"))
}
