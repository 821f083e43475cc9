package client

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/coordtest"
	"github.com/dptune/dpt/internal/net/dial"
)

// Only the name's last address accepts connections, and proxy variables must be ignored.
func TestResolvesNames(t *testing.T) {
	t.Setenv("HTTPS_PROXY", "http://127.0.0.1:9")
	addr, raft := coordtest.Start(t, "a", false)
	_, port, err := net.SplitHostPort(addr)
	require.NoError(t, err)
	lookup := func(_ context.Context, host string) ([]string, error) {
		if host != "trainer.test" {
			return nil, &net.DNSError{Err: "no such host", Name: host, IsNotFound: true}
		}
		return []string{"::1", "127.0.0.1"}, nil
	}

	ask := func(host string, retry time.Duration) (*coordpb.ReplicaList, error) {
		c := newClient(t, Config{Addrs: []string{host + ":" + port}, Lookup: lookup, RetryTimeout: retry})
		replica := &coordpb.Replica{Id: "a", Addr: raft}
		return coordpb.NewReplicasClient(c).Add(t.Context(), &coordpb.AddReplica{Replica: replica})
	}

	list, err := ask("trainer.test", RetryForever)
	require.NoError(t, err)
	assert.Len(t, list.Replicas, 1)

	_, err = ask("other.test", time.Nanosecond)
	want := "coordinator other.test:" + port + ": cannot resolve other.test: no such host"
	assert.ErrorContains(t, err, want, "unknown name")
}

// The client can reach only a follower, as with kubectl port-forward.
func TestRelaysThroughFollower(t *testing.T) {
	const inside = "127.0.0.1:1" // This address refuses connections.
	leader, _ := coordtest.Start(t, "a", false, func(c *coordinator.Config) { c.Replication.WorkerAddr = inside })
	other, raft := coordtest.Start(t, "b", true, func(c *coordinator.Config) {
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == inside {
				addr = leader
			}
			return dial.Dialer{}.Dial(ctx, addr)
		}
	})

	c := newClient(t, Config{Addrs: []string{leader}, RetryTimeout: RetryForever})
	add := &coordpb.AddReplica{Replica: &coordpb.Replica{Id: "b", Addr: raft}}
	_, err := coordpb.NewReplicasClient(c).Add(t.Context(), add)
	require.NoError(t, err)
	c = newClient(t, Config{Addrs: []string{other}, RetryTimeout: RetryForever})
	status, err := c.Status(t.Context())
	require.NoError(t, err, "status")
	require.Equal(t, "a", status.Leader, "status")

	watched, err := CurrentState(t.Context(), coordpb.NewJobServiceClient(c), &coordpb.WatchJob{})
	require.NoError(t, err, "watch")
	assert.NotNil(t, watched.GetJob(), "watch")

	// Membership changes are not relayed.
	c.cfg.RetryTimeout = time.Nanosecond
	_, err = coordpb.NewReplicasClient(c).Remove(t.Context(), &coordpb.RemoveReplica{Id: "b"})
	assert.ErrorContains(t, err, inside, "remove")
}

func TestNewRejectsInvalidConfig(t *testing.T) {
	for _, cfg := range []Config{{}, {Addrs: []string{"no-port"}}, {Addrs: []string{"h:1"}, Timeout: -1}} {
		_, err := New(cfg)
		assert.Errorf(t, err, "New(%+v) succeeded", cfg)
	}
}

func newClient(t *testing.T, cfg Config) *Client {
	t.Helper()
	c, err := New(cfg)
	require.NoError(t, err)
	return c
}

func TestUnreachableCoordinatorHasRemedy(t *testing.T) {
	c, err := New(Config{Addrs: []string{"127.0.0.1:1"}, RetryTimeout: time.Millisecond})
	if err == nil {
		_, err = c.Status(t.Context())
	}
	assert.ErrorContains(t, err, "check the address")
}
