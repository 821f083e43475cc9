package auth

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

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
	ours, theirs := newCA(t, "ours"), newCA(t, "theirs")
	var log, clientLog LogBuffer
	server := open(t, files(t, newLeaf(t, ours, "a", start), ours), newClock(), &log)
	client := open(t, files(t, newLeaf(t, ours, "b", start), ours), newClock(), &clientLog)
	foreign := open(t, files(t, newLeaf(t, theirs, "c", start), theirs, ours), newClock(), &clientLog)
	l := testutil.Listen(t)
	addr := l.Addr().String()
	echo(t, server.Listen(l, "replicas", "dpt-test"))

	conn, err := client.Dial(t.Context(), addr, "dpt-test")
	if err != nil {
		t.Fatal(err)
	}
	const said = "the dialing side speaks first"
	got := make([]byte, len(said))
	if _, err := conn.Write([]byte(said)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.ReadFull(conn, got); err != nil || string(got) != said {
		t.Fatalf("echo %q, %v", got, err)
	}
	conn.Close()

	var refused *RefusedError
	if _, err := foreign.Dial(t.Context(), addr, "dpt-test"); !errors.As(err, &refused) ||
		!strings.Contains(err.Error(), "it does not know the CA") {
		t.Errorf("untrusted client: got %v, want a rejection with the reason", err)
	}
	if !log.Await(`msg="connection refused" port_for=replicas`, "unknown authority") {
		t.Errorf("the server logs %s", &log)
	}
	if _, err := client.Dial(t.Context(), addr, "another"); !errors.As(err, &refused) ||
		!strings.Contains(err.Error(), "it serves another protocol on this port") {
		t.Errorf("wrong protocol: got %v, want a rejection with the reason", err)
	}
	if _, err := client.Dial(t.Context(), "localhost:1", "dpt-test"); err == nil || errors.As(err, &refused) {
		t.Errorf("closed port: got %v, want a connection error", err)
	}

	// The dialed name is verified, even if the certificate is valid for the IP address.
	client.dialer.Lookup = func(context.Context, string) ([]string, error) {
		return []string{"::1", "127.0.0.1"}, nil
	}
	_, port, _ := net.SplitHostPort(addr)
	if conn, err := client.Dial(t.Context(), "a:"+port, "dpt-test"); err != nil {
		t.Errorf("a name of two addresses: %v", err)
	} else {
		conn.Close()
	}
	_, err = client.Dial(t.Context(), "other:"+port, "dpt-test")
	if !errors.As(err, &refused) || !strings.Contains(err.Error(), "other:"+port+" (127.0.0.1:"+port+") has an "+
		`untrusted certificate, "a"`) || !strings.Contains(err.Error(), "not other") {
		t.Errorf("wrong name: got %v, want a rejection with the reason", err)
	}
	client.serverNames = map[Role]string{Replica: "a"}
	if conn, err := client.ForPeer(Replica).Dial(t.Context(), "other:"+port, "dpt-test"); err != nil {
		t.Errorf("another name with --tls-server-name: %v", err)
	} else {
		conn.Close()
	}

	plain := Plain(clientLog.Logger())
	open := testutil.Listen(t)
	if plain.Listen(open, "replicas", "dpt-test") != open || plain.Server("x") != nil || plain.Client("a", "x") != nil {
		t.Error("without TLS something is secured")
	}
	echo(t, open)
	if conn, err := plain.Dial(t.Context(), open.Addr().String(), "dpt-test"); err != nil {
		t.Errorf("without TLS: %v", err)
	} else {
		conn.Close()
	}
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
	a, b := transport(), transport()
	answered := make(chan struct{})
	go func() {
		defer close(answered)
		rpc := <-b.Consumer()
		rpc.Respond(&raft.RequestVoteResponse{Term: rpc.Command.(*raft.RequestVoteRequest).Term, Granted: true}, nil)
	}()
	var resp raft.RequestVoteResponse
	if err := a.RequestVote("b", b.LocalAddr(), &raft.RequestVoteRequest{Term: 7}, &resp); err != nil ||
		resp.Term != 7 || !resp.Granted {
		t.Errorf("vote: %+v, %v", resp, err)
	}
	<-answered
}
