package commands

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/grpc/credentials"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/auth"
	"github.com/dptune/dpt/coordinator/client"
	"github.com/dptune/dpt/coordinator/coordpb"
	"github.com/dptune/dpt/coordinator/endpoints"
	"github.com/dptune/dpt/internal/testutil"
)

const testSecret = "5c1f0e7ab94d2386f7a0c3e19b5d8842"

// runCoordinator runs dpt-coord and returns its exit code.
func runCoordinator(ctx context.Context, stderr io.Writer, args ...string) int {
	return cli.Run(ctx, Coordinator(), args, cli.IO{Out: io.Discard, Err: stderr})
}

func newTestToken(t *testing.T) string {
	secret, err := auth.ParseSecret(testSecret)
	require.NoError(t, err)
	return secret.NewToken().Reveal()
}

func TestSecretsAreNotRecorded(t *testing.T) {
	token := newTestToken(t)
	log := cli.DefaultLog()
	cfg, o := coordinatorDefaults()
	cmd := newCoordinatorCommand(&cfg, &o, &log)

	cmd.Run = func(context.Context, cli.IO) error { return o.check(cmd, &cfg) }
	args := []string{"--secret", testSecret, "--token=" + token, "--stay"}
	require.Zero(t, cli.Run(t.Context(), cmd, args, cli.IO{Out: io.Discard, Err: io.Discard}))

	assert.Equal(t, "dpt-coord --secret SECRET --token=TOKEN --stay", o.resumes)
	assert.NotContains(t, fmt.Sprint(cfg.Flags), testSecret)
	assert.NotContains(t, fmt.Sprint(cfg.Flags), token)
}

func TestSecretFlagErrors(t *testing.T) {
	testutil.Watchdog(t)
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	t.Chdir(t.TempDir())
	token := newTestToken(t)
	for args, want := range map[string]string{
		"--secret hunter2":                       "openssl rand -hex 32",
		"--secret " + testSecret + " --insecure": "a secret cannot be combined with --insecure",
		"--token " + token + " --insecure":       "a join token cannot be combined with --insecure",
		"--token " + token:                       "pins another CA; run dpt token generate",
	} {
		var stderr testutil.Output
		assert.NotZero(t, runCoordinator(t.Context(), &stderr, strings.Fields(args)...), args)
		assert.Contains(t, stderr.String(), want, args)
		assert.NotContains(t, stderr.String(), strings.Fields(args)[1], args)
	}
}

func TestConfigErrorsQuoteNoSecret(t *testing.T) {
	testutil.Watchdog(t)
	t.Chdir(t.TempDir())
	for _, config := range []string{
		"secret = abcdef0123456789",
		"secret = 0123456789",
		"[dpt-coord]\ntoken = abcdef.0123456789",
	} {
		require.NoError(t, os.WriteFile("config.toml", []byte(config), 0o600))
		var stderr testutil.Output
		assert.Equal(t, 2, runCoordinator(t.Context(), &stderr, "--config", "config.toml"), config)
		assert.Contains(t, stderr.String(), "in quotes", config)
		assert.NotRegexp(t, "abcdef|0123456789", stderr.String(), config)
	}
}

// freePeers returns a value of --peers for the replicas a, b and c.
func freePeers(t *testing.T) string {
	var peers []string
	for _, id := range []string{"a", "b", "c"} {
		peers = append(peers, id+"="+testutil.FreeAddr(t))
	}
	return strings.Join(peers, ",")
}

// The replica with the wrong secret exits. The others name it, and proceed once it is corrected.
func TestReplicasWithOtherSecrets(t *testing.T) {
	testutil.Watchdog(t)
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	peers := freePeers(t)
	dir := t.TempDir()
	replica := func(ctx context.Context, id, secret string, stderr io.Writer) int {
		return runCoordinator(ctx, stderr, "--id", id, "--peers", peers,
			"--listen", "127.0.0.1:0", "--out", filepath.Join(dir, id), "--secret", secret)
	}

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var others, wrong testutil.Output
	for _, id := range []string{"a", "b"} {
		running.Go(func() {
			defer stop() // If this replica fails to start, c would wait for it forever.
			replica(ctx, id, testSecret, &others)
		})
	}
	testutil.Eventually(t, "the warning of a or b", func() bool { // c may exit before they have dialed it.
		require.Equal(t, cli.ExitPermanent, replica(ctx, "c", testSecret+"0", &wrong), &others)
		return strings.Contains(others.String(), secretRemedy)
	})
	assert.Contains(t, wrong.String(), "replica c does not trust a and b")
	assert.Contains(t, wrong.String(), secretRemedy)

	running.Go(func() { replica(ctx, "c", testSecret, &others) })
	assert.True(t, others.Await("To add a worker"), others.String())
}

// startInsecure runs a coordinator without TLS until the test ends, and returns its port.
func startInsecure(t *testing.T, args ...string) (port string) {
	testutil.Watchdog(t)
	_, port, _ = net.SplitHostPort(testutil.FreeAddr(t))

	args = append(args, "--insecure", "--out", t.TempDir(), "--listen", "127.0.0.1:"+port,
		"--advertise", "localhost:"+port)
	var running sync.WaitGroup
	running.Go(func() { runCoordinator(t.Context(), io.Discard, args...) })
	t.Cleanup(running.Wait)
	return port
}

func askStatus(t *testing.T, set *endpoints.Set, retry time.Duration) error {
	c, err := client.New(client.Config{Endpoints: set, RetryTimeout: retry})
	require.NoError(t, err)
	_, err = c.Status(t.Context())
	return err
}

func TestClientLearnsAdvertisedAddresses(t *testing.T) {
	var ports, want []string
	peers := freePeers(t)
	for _, id := range []string{"a", "b", "c"} {
		port := startInsecure(t, "--id", id, "--peers", peers)
		ports = append(ports, port)
		want = append(want, "localhost:"+port)
	}

	set := endpoints.New([]string{"127.0.0.1:" + ports[0]}, "")
	testutil.Eventually(t, "three learned addresses", func() bool {
		return askStatus(t, set, testutil.HangLimit()) == nil && len(set.Addrs()) > 3
	})
	assert.ElementsMatch(t, want, set.Addrs()[1:])
}

func TestCachedAddressOfAnotherCluster(t *testing.T) {
	addr := "127.0.0.1:" + startInsecure(t)
	require.NoError(t, askStatus(t, endpoints.New([]string{addr}, ""), testutil.HangLimit()))

	cache := t.TempDir()
	lost := []string{"127.0.0.1:1"}
	endpoints.New(lost, cache).Learn(&coordpb.Endpoints{Cluster: "earlier", Addrs: []string{addr}})
	err := askStatus(t, endpoints.New(lost, cache), time.Nanosecond)
	assert.True(t, client.IsUnavailable(err), "got %v", err)
	assert.ErrorContains(t, err, lost[0])
}

// A command without TLS flags finds the certificate of a coordinator that starts later.
func TestLocalClientStartsFirst(t *testing.T) {
	testutil.Watchdog(t)
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	addr := testutil.FreeAddr(t)

	f := flags.Coordinator{Addrs: []string{addr}}
	require.NoError(t, f.Check(cli.NewCommand("dpt", "", "")))
	c, err := f.Client(client.Config{RetryTimeout: testutil.HangLimit()})
	require.NoError(t, err)

	args := []string{"--listen", addr, "--secret", testSecret, "--out", t.TempDir()}
	var running sync.WaitGroup
	running.Go(func() { runCoordinator(t.Context(), io.Discard, args...) })
	t.Cleanup(running.Wait)

	_, err = c.Status(t.Context())
	assert.NoError(t, err)
}

// A token stays in the log when the secret changes. Its holder may ignore the pin, but cannot join.
func TestNewSecretInvalidatesTokens(t *testing.T) {
	testutil.Watchdog(t)
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	out := t.TempDir()
	token := newTestToken(t)
	join := func(args ...string) error {
		addr := testutil.FreeAddr(t)

		var running sync.WaitGroup
		defer running.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		args = append(args, "--listen", addr, "--out", out)
		running.Go(func() { runCoordinator(ctx, io.Discard, args...) })

		creds := credentials.NewTLS(&tls.Config{ServerName: "join.dpt.invalid", InsecureSkipVerify: true})
		c, err := client.New(client.Config{
			Addrs: []string{addr}, Credentials: creds, RetryTimeout: testutil.HangLimit(),
		})
		require.NoError(t, err)
		_, err = coordpb.NewTokensClient(c).Join(ctx, &coordpb.JoinRequest{Token: token})
		return err
	}

	// A valid token gets as far as the missing certificate request.
	assert.ErrorContains(t, join("--secret", testSecret, "--token", token), "certificate request")
	assert.ErrorContains(t, join("--secret", testSecret), "certificate request")
	assert.ErrorContains(t, join("--secret", testSecret+"0"), "pins another CA")
}
