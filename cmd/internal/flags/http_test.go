package flags

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/cmd/internal/cli"
)

func TestHTTPCheck(t *testing.T) {
	for _, c := range []struct {
		args []string
		says string
	}{
		{[]string{"--http", "127.0.0.1:0"}, ""},
		{[]string{"--http", ":9090", "--http-plain"}, ""},
		{[]string{"--http", ":9090", "--insecure"}, ""},
		{[]string{"--http", ":9090"}, "--http :9090: non-loopback address without TLS"},
		{[]string{"--http-plain"}, "--http-plain requires --http"},
	} {
		var f HTTP
		var security TLS
		cmd := cli.NewCommand("test", "", "")
		f.Bind(cmd.Group("HTTP"))
		security.Bind(cmd.Group("Security"))
		require.NoError(t, cmd.Parse(c.args))
		err := f.Check(cmd, &security)
		require.Equalf(t, c.says == "", err == nil, "%v: %v, want %q", c.args, err, c.says)
		if err != nil {
			assert.ErrorContainsf(t, err, c.says, "%v", c.args)
		}
	}
}
