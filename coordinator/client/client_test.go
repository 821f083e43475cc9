package client

import (
	"context"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/coordinator"
	"github.com/dptune/dpt/coordinator/auth"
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

// startPair starts two replicas, and returns the address of the follower. As with kubectl
// port-forward, the address to which the follower redirects is unreachable.
func startPair(t *testing.T, secret *auth.Secret) (follower string) {
	const inside = "127.0.0.1:1" // This address refuses connections.
	secure := func(c *coordinator.Config) {
		var err error
		c.Authority, err = secret.OpenAuthority(t.TempDir(), time.Now)
		require.NoError(t, err)
		transport, err := secret.Transport(nil)
		require.NoError(t, err)
		c.Credentials = transport.WithAuthority(c.Authority).ServerCredentials("workers")
		c.Replication.Credentials = transport.CoordinatorCredentials()
	}

	leader, _ := coordtest.Start(t, "a", false, secure, func(c *coordinator.Config) {
		c.Replication.WorkerAddr = inside
	})
	follower, raft := coordtest.Start(t, "b", true, secure, func(c *coordinator.Config) {
		c.Dial = func(ctx context.Context, addr string) (net.Conn, error) {
			if addr == inside {
				addr = leader
			}
			return dial.Dialer{}.Dial(ctx, addr)
		}
	})

	admin := newClient(t, Config{Addrs: []string{leader}, Secret: secret, RetryTimeout: RetryForever})
	add := &coordpb.AddReplica{Replica: &coordpb.Replica{Id: "b", Addr: raft}}
	_, err := coordpb.NewReplicasClient(admin).Add(t.Context(), add)
	require.NoError(t, err)
	return follower
}

func TestFollowerServesTokens(t *testing.T) {
	secret, err := auth.NewSecret()
	require.NoError(t, err)
	follower := startPair(t, secret)
	status := func(token auth.Token) error {
		cfg := Config{Addrs: []string{follower}, Token: &token, RetryTimeout: RetryForever}
		_, err := newClient(t, cfg).Status(t.Context())
		return err
	}

	admin := newClient(t, Config{Addrs: []string{follower}, Secret: secret, RetryTimeout: RetryForever})
	request := &coordpb.CreateToken{TtlSeconds: 3600, User: true}
	created, err := coordpb.NewTokensClient(admin).Create(t.Context(), request)
	require.NoError(t, err)
	token, err := auth.ParseToken(created.Token)
	require.NoError(t, err)

	assert.NoError(t, status(token))
	assert.ErrorContains(t, status(secret.NewToken()), "is incorrect or belongs to another run")
}

func TestRelaysThroughFollower(t *testing.T) {
	secret, err := auth.NewSecret()
	require.NoError(t, err)
	follower := startPair(t, secret)

	c := newClient(t, Config{Addrs: []string{follower}, Secret: secret, RetryTimeout: RetryForever})
	status, err := c.Status(t.Context())
	require.NoError(t, err, "status")
	require.Equal(t, "a", status.Leader, "status")

	watched, err := CurrentState(t.Context(), coordpb.NewJobServiceClient(c), &coordpb.WatchJob{})
	require.NoError(t, err, "watch")
	assert.NotNil(t, watched.GetJob(), "watch")

	_, err = coordpb.NewReplicasClient(c).Remove(t.Context(), &coordpb.RemoveReplica{Id: "c"})
	assert.ErrorContains(t, err, `no replica is called "c"`, "remove")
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
