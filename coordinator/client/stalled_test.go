package client

import (
	"crypto/tls"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/internal/net/dial"
	"github.com/dptune/dpt/internal/testutil"
)

func TestStalledHandshakeNamesTheMTU(t *testing.T) {
	// The kernel completes connections to this listener, but nothing answers them.
	silent, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silent.Close()

	addr := silent.Addr().String()
	c, err := New(Config{
		Addrs: []string{addr}, Credentials: credentials.NewTLS(&tls.Config{}), Timeout: 50 * time.Millisecond,
	})
	require.NoError(t, err)
	probe := func() error {
		probes, err := c.Probe(t.Context(), addr)
		require.NoError(t, err)
		return probes[0].Err
	}

	// On a busy machine, an attempt can time out before it has connected.
	var stalled error
	testutil.Eventually(t, "a stalled handshake", func() bool {
		stalled = probe()
		return dial.IsStalled(stalled)
	})
	assert.True(t, IsUnavailable(stalled))
	assert.ErrorContains(t, &Error{Addr: addr, Err: stalled}, "MTU")

	require.NoError(t, silent.Close())
	assert.False(t, dial.IsStalled(probe()), "a closed port")
}
