package flags

import (
	"strings"
	"testing"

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
		if err := cmd.Parse(c.args); err != nil {
			t.Fatal(err)
		}
		err := f.Check(cmd, &security)
		if (err == nil) != (c.says == "") || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%v: %v, want %q", c.args, err, c.says)
		}
	}
}
