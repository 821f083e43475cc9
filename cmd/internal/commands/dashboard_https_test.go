package commands_test

import (
	"bufio"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net/http"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cmdtest"
	"github.com/dptune/dpt/internal/testutil"
)

// A coordinator serves its dashboard over HTTPS to the users of its CA, who need no key, and to nobody else.
func TestDashboardOverHTTPS(t *testing.T) {
	own, other := t.TempDir(), t.TempDir()
	cmdtest.MustRun(t, nil, "certs", "--out", own, "--role", "replica,user", "trainer")
	cmdtest.MustRun(t, nil, "certs", "--out", own, "--role", "user", "user")
	cmdtest.MustRun(t, nil, "certs", "--out", own, "worker")
	cmdtest.MustRun(t, nil, "certs", "--out", other, "--role", "user", "user")
	ca := filepath.Join(own, "ca.pem")

	addr := testutil.FreeAddr(t)
	c := startListening(t, t.TempDir(), "--http", addr, "--tls-ca", ca,
		"--tls-cert", filepath.Join(own, "trainer.pem"), "--tls-key", filepath.Join(own, "trainer-key.pem"))
	c.await(`(watch in a browser)`)
	url := "https://" + addr + "/"

	roots := x509.NewCertPool()
	require.True(t, roots.AppendCertsFromPEM(testutil.ReadFile(t, ca)))
	clientOf := func(stem string) *http.Client {
		config := &tls.Config{RootCAs: roots}
		if stem != "" {
			pair, err := tls.LoadX509KeyPair(stem+".pem", stem+"-key.pem")
			require.NoError(t, err)
			config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
				return &pair, nil // Certificates would withhold that of another CA.
			}
		}
		return &http.Client{Transport: &http.Transport{TLSClientConfig: config, DisableKeepAlives: true}}
	}

	user := clientOf(filepath.Join(own, "user"))
	testutil.Eventually(t, "the job's page", func() bool {
		_, text := fetchPage(t, user, url)
		return strings.Contains(text, `id="step"`)
	})
	for _, path := range []string{"", "static/dashboard.js", "theme/theme.css", "steps"} {
		code, _ := fetchPage(t, user, url+path)
		assert.Equal(t, http.StatusOK, code, path)
		code, _ = fetchPage(t, clientOf(filepath.Join(own, "worker")), url+path)
		assert.Equal(t, http.StatusForbidden, code, "%s with a worker's certificate", path)
	}

	events, err := user.Get(url + "events")
	require.NoError(t, err)
	defer events.Body.Close()
	first, err := bufio.NewReader(events.Body).ReadString('\n')
	require.NoError(t, err)
	assert.Contains(t, first, `"first":true`)

	for _, stem := range []string{"", filepath.Join(other, "user")} {
		_, err := clientOf(stem).Get(url)
		assert.Error(t, err, "certificate %q", stem)
	}
	code, _ := fetchPage(t, http.DefaultClient, "http://"+addr+"/")
	assert.Equal(t, http.StatusForbidden, code, "without TLS")
}

func fetchPage(t *testing.T, c *http.Client, url string) (code int, text string) {
	t.Helper()
	r, err := c.Get(url)
	require.NoError(t, err)
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	require.NoError(t, err)
	return r.StatusCode, string(body)
}
