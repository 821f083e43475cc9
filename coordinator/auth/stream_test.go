package auth

import (
	"context"
	"io"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// echo runs an echo server on the listener until the test ends.
func echo(t *testing.T, l net.Listener) {
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := l.Accept()
			if err != nil {
				return
			}
			wg.Go(func() {
				defer conn.Close()
				_, _ = io.Copy(conn, conn)
			})
		}
	})

	t.Cleanup(func() { l.Close(); wg.Wait() })
}

func TestStreams(t *testing.T) {
	ours := newCA(t, "ours")
	theirs := newCA(t, "theirs")
	var log, clientLog LogBuffer
	server := open(t, files(t, newLeaf(t, ours, "a", start), ours), newClock(), &log)
	client := open(t, files(t, newLeaf(t, ours, "b", start), ours), newClock(), &clientLog)
	foreign := open(t, files(t, newLeaf(t, theirs, "c", start), theirs, ours), newClock(), &clientLog)
	l := testutil.Listen(t)
	addr := l.Addr().String()
	echo(t, server.Listen(l, "replicas", "dpt-test"))

	conn, err := client.Dial(t.Context(), addr, "dpt-test")
	require.NoError(t, err)
	const said = "the dialing side speaks first"
	got := make([]byte, len(said))
	_, err = conn.Write([]byte(said))
	require.NoError(t, err)
	_, err = io.ReadFull(conn, got)
	require.NoError(t, err)
	require.Equal(t, said, string(got))

	conn.Close()

	var refused *RefusedError
	_, err = foreign.Dial(t.Context(), addr, "dpt-test")
	require.ErrorAs(t, err, &refused, "untrusted client")
	assert.ErrorContains(t, err, "it does not know the CA", "untrusted client")
	assert.Truef(t, log.Await(`msg="connection refused" port_for=replicas`, "unknown authority"),
		"the server logs %s", &log)

	_, err = client.Dial(t.Context(), addr, "another")
	require.ErrorAs(t, err, &refused, "wrong protocol")
	assert.ErrorContains(t, err, "it serves another protocol on this port", "wrong protocol")

	_, err = client.Dial(t.Context(), "localhost:1", "dpt-test")
	require.Error(t, err, "closed port")
	assert.NotErrorAs(t, err, &refused, "closed port")

	// The dialed name is verified, even if the certificate is valid for the IP address.
	client.dialer.Lookup = func(context.Context, string) ([]string, error) {
		return []string{"::1", "127.0.0.1"}, nil
	}

	_, port, _ := net.SplitHostPort(addr)
	conn, err = client.Dial(t.Context(), "a:"+port, "dpt-test")
	require.NoError(t, err, "a name of two addresses")
	conn.Close()

	_, err = client.Dial(t.Context(), "other:"+port, "dpt-test")
	require.ErrorAs(t, err, &refused, "wrong name")
	require.ErrorContains(t, err, "other:"+port+" (127.0.0.1:"+port+") has an "+
		`untrusted certificate, "a"`,
		"wrong name")
	assert.ErrorContains(t, err, "not other", "wrong name")

	client.serverNames = map[Role]string{Replica: "a"}
	conn, err = client.ForPeer(Replica).Dial(t.Context(), "other:"+port, "dpt-test")
	require.NoError(t, err, "another name with --tls-server-name")
	conn.Close()

	plain := Plain(clientLog.Logger())
	open := testutil.Listen(t)
	assert.True(t, plain.Listen(open, "replicas", "dpt-test") == open, "without TLS something is secured")
	require.Nil(t, plain.Server("x"), "without TLS something is secured")
	assert.Nil(t, plain.Client("a", "x"), "without TLS something is secured")

	echo(t, open)
	conn, err = plain.Dial(t.Context(), open.Addr().String(), "dpt-test")
	require.NoError(t, err, "without TLS")
	conn.Close()

}

// raftStream adapts a Transport to raft.StreamLayer.
type raftStream struct {
	net.Listener
	dial func(raft.ServerAddress, time.Duration) (net.Conn, error)
}

func (s raftStream) Dial(a raft.ServerAddress, d time.Duration) (net.Conn, error) {
	return s.dial(a, d)
}

func TestRaftTransport(t *testing.T) {
	ca := newCA(t, "ca")
	var log LogBuffer
	conf := open(t, files(t, newLeaf(t, ca, "a", start), ca), newClock(), &log)
	layer := func() raftStream {
		return raftStream{Listener: conf.Listen(testutil.Listen(t), "replicas", "dpt-raft"),
			dial: func(a raft.ServerAddress, _ time.Duration) (net.Conn, error) {
				return conf.Dial(t.Context(), string(a), "dpt-raft")
			}}
	}

	transport := func() *raft.NetworkTransport {
		n := raft.NewNetworkTransport(layer(), 2, time.Minute, io.Discard)
		t.Cleanup(func() { n.Close() })
		return n
	}

	a := transport()
	b := transport()
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		rpc := <-b.Consumer()
		rpc.Respond(&raft.RequestVoteResponse{Term: rpc.Command.(*raft.RequestVoteRequest).Term, Granted: true}, nil)
	}()

	var resp raft.RequestVoteResponse
	require.NoError(t, a.RequestVote("b", b.LocalAddr(), &raft.RequestVoteRequest{Term: 7}, &resp), "vote")
	assert.Equal(t, uint64(7), resp.Term, "vote")
	assert.Truef(t, resp.Granted, "vote: %+v", resp)

	<-answered
}
