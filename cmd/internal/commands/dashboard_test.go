package commands

import (
	"bufio"
	"context"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/coordtest"
	"github.com/dptune/dpt/internal/testutil"
)

// openDashboard runs dpt dashboard until the test ends, and returns the address that it prints.
func openDashboard(t *testing.T, args ...string) string {
	t.Helper()
	testutil.Watchdog(t)
	ctx, stop := context.WithCancel(t.Context())
	out, in := io.Pipe()
	ended := make(chan int, 1)
	go func() {
		ended <- cli.Run(ctx, dashboardCommand(), args, cli.IO{Out: in, Err: io.Discard})
		in.Close()
	}()
	t.Cleanup(func() {
		stop()
		assert.Equal(t, cli.ExitDone, <-ended)
	})

	line, err := bufio.NewReader(out).ReadString('\n')
	require.NoError(t, err, "no address")
	return strings.TrimSpace(line)
}

func getPage(t *testing.T, c *http.Client, url string) (int, string) {
	t.Helper()
	r, err := c.Get(url)
	require.NoError(t, err)
	defer r.Body.Close()
	text, err := io.ReadAll(r.Body)
	require.NoError(t, err)
	return r.StatusCode, string(text)
}

// The dashboard requires its key, skips unreachable replicas, and can be open several times in one
// browser.
func TestDashboard(t *testing.T) {
	t.Setenv("DPT_INSECURE", "true") // The replicas of package coordtest have no TLS.
	addr, _ := coordtest.Start(t, "a", false)
	printed := openDashboard(t, "--coord", "127.0.0.1:1,"+addr)
	address, _, _ := strings.Cut(printed, "key/")
	get := func(c *http.Client, url string) (int, string) { return getPage(t, c, url) }

	for _, url := range []string{address, address + "key/other/", address + "events"} {
		code, _ := get(http.DefaultClient, url)
		assert.Equalf(t, http.StatusForbidden, code, "%s without the key", url)
	}

	user := http.DefaultClient
	const found = `<th scope="row">a</th>`
	code, text := get(user, printed)
	testutil.Eventually(t, "a leader", func() bool {
		if code == http.StatusServiceUnavailable {
			code, text = get(user, printed)
		}
		return code != http.StatusServiceUnavailable
	})
	assert.Equal(t, http.StatusOK, code, text)
	assert.Contains(t, text, found)

	other := openDashboard(t, "--coord", addr)
	for _, url := range []string{other, printed, strings.TrimSuffix(printed, "/")} {
		code, _ := get(user, url)
		assert.NotEqualf(t, http.StatusForbidden, code, "%s is forbidden once another dashboard is open", url)
	}
}

// Completed runs can be viewed and compared without a coordinator.
func TestDashboardOffline(t *testing.T) {
	runs := filepath.Dir(writeRun(t, "one", 0.3, "abcd"))
	require.NoError(t, os.Rename(writeRun(t, "two", 0.1, "ab"), filepath.Join(runs, "two")))
	address := openDashboard(t, "--out", runs)

	user := http.DefaultClient
	for path, want := range map[string]string{
		"?job=one":           `<h1 data-state="ended">one <span class="pill finished">`,
		"?job=one&with=two":  "compared with two",
		"?job=two":           `href="?job=two&amp;with=one">compare`,
		"?job=three":         "found no run",
		"steps?job=one":      `"step":[1,2,3,4]`,
		"steps?job=two":      `"step":[1,2]`,
		"steps?job=..%2Fone": "found no run",
	} {
		_, text := getPage(t, user, address+path)
		assert.Contains(t, text, want, path)
	}

	// The event stream delivers the history and stays open.
	r, err := user.Get(address + "events?job=one")
	require.NoError(t, err)
	defer r.Body.Close()
	events := bufio.NewReader(r.Body)
	line := ""
	for err == nil && !strings.Contains(line, `"steps"`) {
		line, err = events.ReadString('\n')
	}
	require.NoError(t, err)
	assert.Contains(t, line, `"step":[1,2,3,4]`)
}
