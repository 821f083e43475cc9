package traincmd

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/auth"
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
	cfg, o := defaults()
	cmd, _ := newCommand(&cfg, &o, &log)

	var again string
	cmd.Run = func(context.Context, cli.IO) (err error) {
		again, err = o.recordCommand(cmd, &cfg)
		return err
	}
	args := []string{"--secret", testSecret, "--token=" + token, "--queue"}
	require.Zero(t, cli.Run(t.Context(), cmd, args, cli.IO{Out: io.Discard, Err: io.Discard}))

	assert.Equal(t, "dpt-coord --secret SECRET --token=TOKEN --queue", again)
	assert.NotContains(t, fmt.Sprint(cfg.Flags), testSecret)
	assert.NotContains(t, fmt.Sprint(cfg.Flags), token)
}

func TestSecretFlagErrors(t *testing.T) {
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	token := newTestToken(t)
	for args, want := range map[string]string{
		"--secret hunter2":                       "openssl rand -hex 32",
		"--secret " + testSecret + " --insecure": "a secret cannot be combined with --insecure",
		"--token " + token + " --insecure":       "a join token cannot be combined with --insecure",
		"--token " + token:                       "pins another CA; run dpt token generate",
	} {
		var stderr testutil.Output
		assert.NotZero(t, runCoordinator(t.Context(), &stderr, strings.Fields("--queue "+args)...), args)
		assert.Contains(t, stderr.String(), want, args)
		assert.NotContains(t, stderr.String(), strings.Fields(args)[1], args)
	}
}

func TestSecretFileOutsideDataRoots(t *testing.T) {
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	t.Chdir(t.TempDir())
	require.NoError(t, os.WriteFile("secret", []byte(testSecret+"\n"), 0o600))
	require.NoError(t, os.WriteFile("token", []byte(newTestToken(t)), 0o600))

	for _, args := range []string{"--secret-file secret", "--token-file token --secret " + testSecret} {
		var stderr testutil.Output
		assert.Equal(t, 2, runCoordinator(t.Context(), &stderr, strings.Fields("--queue "+args)...), args)
		assert.Contains(t, stderr.String(), "submitted jobs may read", args)
	}
}

// The replica with the wrong secret exits. The others name it, and proceed once it is corrected.
func TestReplicasWithOtherSecrets(t *testing.T) {
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	var peers []string
	for _, id := range []string{"a", "b", "c"} {
		l := testutil.Listen(t)
		peers = append(peers, id+"="+l.Addr().String())
		l.Close()
	}

	dir := t.TempDir()
	replica := func(ctx context.Context, id, secret string, stderr io.Writer) int {
		return runCoordinator(ctx, stderr, "--queue", "--id", id, "--peers", strings.Join(peers, ","),
			"--listen", "127.0.0.1:0", "--out", filepath.Join(dir, id), "--secret", secret)
	}

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var others, wrong testutil.Output
	running.Go(func() { replica(ctx, "a", testSecret, &others) })
	running.Go(func() { replica(ctx, "b", testSecret, &others) })
	assert.Equal(t, 3, replica(ctx, "c", testSecret+"0", &wrong))
	assert.Contains(t, wrong.String(), "replica c does not trust a and b")
	assert.Contains(t, wrong.String(), secretRemedy)
	assert.True(t, others.Await(secretRemedy), others.String())

	running.Go(func() { replica(ctx, "c", testSecret, &others) })
	assert.True(t, others.Await("To add a worker"), others.String())
}
