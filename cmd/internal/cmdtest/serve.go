package cmdtest

import (
	"context"
	"io"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/internal/testutil"
)

// AskServer runs "dpt serve" with args, posts one request to path, and returns the response.
//
// The server has exited when it returns. Each server changes the process's GOGC and later restores
// it, so two that overlap would leave their low value to all later tests.
func AskServer(t *testing.T, args []string, path, request string) string {
	t.Helper()
	testutil.Watchdog(t)
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()

	var log testutil.Output
	running.Go(func() {
		defer log.End()
		args := slices.Concat([]string{"serve", "--listen", "127.0.0.1:0"}, args)
		cli.Run(ctx, Root(), args, cli.IO{In: strings.NewReader(""), Out: io.Discard, Err: &log})
	})
	require.True(t, log.Await("serving adapters"), log.String())

	url := regexp.MustCompile(`msg="serving adapters" address=(\S+)`).FindStringSubmatch(log.String())[1]
	response, err := http.Post(url+path, "application/json", strings.NewReader(request))
	require.NoError(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	require.NoError(t, err)
	return string(body)
}
