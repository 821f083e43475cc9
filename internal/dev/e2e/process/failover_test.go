package process

import (
	"io"
	"net/http"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// matches returns the first group of each match of a pattern.
func matches(pattern, text string) (groups []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		groups = append(groups, match[1])
	}
	return groups
}

// The simulation compares the logs of a failover with an expected list. This test does so for the pages,
// and lets the survivors finish the job.
func TestPagesShowOnlyTheLostReplica(t *testing.T) {
	testutil.Extended(t)
	dir := t.TempDir()
	var peers, addrs []string
	for _, id := range chaosIDs {
		peers = append(peers, id+"="+testutil.FreeAddr(t))
		addrs = append(addrs, testutil.FreeAddr(t))
	}
	replicas := map[string]*process{}
	for i, id := range chaosIDs {
		replicas[id] = start(t, "dpt-coord", smallJob(filepath.Join(dir, id), "--steps", "3", "--id", id,
			"--peers", strings.Join(peers, ","), "--listen", addrs[i], "--election-timeout", "2s")...)
	}

	coord := "--coord=" + strings.Join(addrs, ",")
	output := func(args ...string) string {
		p := start(t, "dpt", append(args, coord)...)
		p.wait()
		return p.stdout.String()
	}
	var leaders []string
	testutil.Eventually(t, "a leader", func() bool {
		leaders = matches(`(?m)^(\S+)\t\S+\tleader`, output("coord", "list"))
		return len(leaders) > 0
	})

	dashboard := start(t, "dpt", "dashboard", coord)
	require.True(t, dashboard.stdout.Await("\n"), dashboard.stderr.String())
	readPage := func() string {
		response, err := http.Get(strings.TrimSpace(dashboard.stdout.String()))
		require.NoError(t, err)
		defer response.Body.Close()
		body, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		return string(body)
	}

	lost := leaders[0]
	require.NoError(t, replicas[lost].Process.Kill())
	delete(replicas, lost)

	want := "replica " + lost + " is lost; restart or replace it, because the job stops without a majority"
	testutil.Eventually(t, "the only warning of dpt status", func() bool {
		return slices.Equal([]string{want}, matches(`(?m)^Warning +(replica.*)$`, output("status")))
	})

	var ages []string
	testutil.Eventually(t, "the only alert of the dashboard", func() bool {
		page := readPage()
		ages = matches(`unreachable for ([^<]*)`, page)
		return len(ages) == 1 && slices.Equal([]string{"Warning: " + want + "."}, matches(`role="alert">([^<]*)`, page))
	})
	assert.Regexp(t, `^\d{1,3}\D`, ages[0])

	start(t, "dpt-worker", coord, "--threads", "1").mustEnd(0)
	for _, p := range replicas {
		p.mustEnd(0)
		assert.NotContains(t, p.stderr.String(), "have not confirmed their outputs")
	}
}
