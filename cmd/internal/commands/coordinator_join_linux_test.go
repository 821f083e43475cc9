package commands

import (
	"context"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/internal/testutil"
)

func TestTerminalShowsTokenAndKey(t *testing.T) {
	testutil.Watchdog(t)
	t.Setenv("DPT_TLS_DIR", t.TempDir())
	screen := testutil.NewTerminal(t, 300)
	args := []string{"--secret", testSecret, "--listen", "127.0.0.1:0", "--dashboard", "--out", t.TempDir()}

	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	running.Go(func() { runCoordinator(ctx, screen.File, args...) })

	command := regexp.MustCompile(`env DPT_TOKEN=dpt1\S+ (\\\s+)?dpt-worker`)
	shown := func() string { return strings.Join(screen.Lines(), "\n") }
	testutil.Eventually(t, "the worker's command", func() bool { return command.MatchString(shown()) })
	assert.Contains(t, shown(), "/key/")
	assert.NotContains(t, shown(), "--token")
}
