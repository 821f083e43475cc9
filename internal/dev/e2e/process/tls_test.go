package process

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/net/certs"
	"github.com/dptune/dpt/internal/testutil"
)

// tlsFlags makes certificates in a new directory and returns the flags that use them.
func tlsFlags(t *testing.T, host string) []string {
	t.Helper()
	dir := t.TempDir()
	request := certs.Request{
		Dir: dir, Leaves: [][]string{{host}}, CAFor: 1000 * time.Hour, LeafFor: 1000 * time.Hour,
		Now: time.Now(), CAName: "CA of " + host,
	}
	_, err := certs.Make(request)
	require.NoError(t, err)

	cert, key := certs.LeafFiles(host)
	return []string{
		"--tls-cert", filepath.Join(dir, cert),
		"--tls-key", filepath.Join(dir, key),
		"--tls-ca", filepath.Join(dir, certs.CAFile),
	}
}

func TestTLS(t *testing.T) {
	t.Parallel()
	ours := tlsFlags(t, "ours.example")
	theirs := tlsFlags(t, "theirs.example")
	dir := t.TempDir()
	plain := filepath.Join(dir, "plain")
	secure := filepath.Join(dir, "secure")
	start(t, "dpt-coord", smallJob(plain, "--steps", "8", "--local", "--nodes", "1")...).mustEnd(0)

	// TLS permits a non-loopback address, and local workers inherit the certificate.
	start(t, "dpt-coord", smallJob(secure, append(ours,
		"--steps", "8", "--local", "--nodes", "2", "--listen", "0.0.0.0:0")...)...).mustEnd(0)
	want := testutil.ReadFile(t, plain, "adapter.safetensors")
	got := testutil.ReadFile(t, secure, "adapter.safetensors")
	assert.Equal(t, want, got, "adapter.safetensors differs under TLS")

	coord := start(t, "dpt-coord", smallJob(filepath.Join(dir, "third"), append(ours,
		"--steps", "8", "--listen", "127.0.0.1:0", "--log-format", "json")...)...)
	addr := workerAddrOf(t, coord)
	for name, refused := range map[string]struct {
		args []string
		says string
	}{
		"foreign":     {theirs, "has an untrusted certificate"},
		"without TLS": {[]string{"--insecure"}, "requires TLS; replace --insecure with --token"},
	} {
		w := start(t, "dpt-worker", append(refused.args, "--coord", addr, "--quiet")...)
		w.mustEnd(4)
		got := w.stderr.String()
		assert.Truef(t, strings.HasPrefix(got, "dpt-worker: coordinator "+addr), "%s: the worker printed %q", name, got)
		assert.Contains(t, got, refused.says, name)
		assert.Equal(t, 1, strings.Count(got, "\n"), name)
	}

	// Commands on the coordinator's machine find its credentials.
	start(t, "dpt", "status", "--out", filepath.Join(dir, "third")).mustEnd(0)
	start(t, "dpt-worker", append(ours, "--coord", addr, "--quiet")...).mustEnd(0)
	coord.mustEnd(0)
	actual := coord.stderr.String()
	assert.Equalf(t, 2, strings.Count(actual, `"msg":"connection refused","port_for":"workers"`),
		"the coordinator does not log two refusals:\n%s", actual)
}
