package cli

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
)

// testTree returns a root with a leaf command and a nested parent.
func testTree() *Command {
	leaf := func(name, short string) *Command {
		method := "dpt"
		dir := ""
		file := ""
		length := 100
		c := NewCommand(name, "[flags]", "Runs one thing: "+name+". And [more].")
		g := c.Group("Job")
		g.Choice(&method, "method", "`NAME` of the method", "dpt", "pt")
		g.String(&dir, "out", "`DIR` for *all* files")
		g.String(&file, "prompt", "`FILE` of a prompt")
		g.Int(&length, "length", "virtual tokens")
		c.Short = short
		c.Run = func(_ context.Context, std IO) error {
			_, err := fmt.Fprintln(std.Out, name, method)
			return err
		}

		return c
	}

	root := NewParent("prog", "Do things.")
	coord := NewParent("prog coord", "Manage replicas.")
	coord.Add("Commands", leaf("prog coord add", "one more"))
	root.Add("Commands", leaf("prog train", "a prompt"), coord)
	return root
}

func TestTree(t *testing.T) {
	for _, test := range []struct {
		args string
		code int
		want string
	}{
		{"train --method pt", ExitDone, "prog train pt"},
		{"coord add", ExitDone, "prog coord add dpt"},
		{"--help", ExitDone, "Usage: prog COMMAND"},
		{"help coord", ExitDone, "Usage: prog coord COMMAND"},
		{"coord --help", ExitDone, "Usage: prog coord COMMAND"},
		{"help coord add", ExitDone, "Usage: prog coord add [flags]"},
		{"coord version", ExitDone, "prog "},
		{"", ExitDone, "Usage: prog"},
		{"coord", ExitUsage, "prog coord: no command given, want add or help"},
		{"coord ad", ExitUsage, "prog coord: unknown command ad, did you mean add?"},
		{"trains --method pt", ExitUsage, "prog: unknown command trains, did you mean train?"},
		{"help train more", ExitUsage, "prog: unexpected argument more"},
		{"--method pt train", ExitDone, "prog train pt"},
	} {
		var out, errs bytes.Buffer
		tree := testTree()
		args := strings.Fields(test.args)
		code := Run(t.Context(), tree, args, IO{Out: &out, Err: &errs})
		assert.Equalf(t, test.code, code, "prog %s, stdout %q, stderr %q", test.args, out.String(), errs.String())
		assert.Truef(t, strings.HasPrefix(out.String()+errs.String(), test.want),
			"prog %s, stdout %q, stderr %q; %q", test.args, out.String(), errs.String(), test.want)
	}
}

// Each response ends with a cobra directive: 0 completes files, 4 nothing, and 16 directories.
func TestCompletion(t *testing.T) {
	for _, test := range []struct {
		args []string
		want string
	}{
		{[]string{"tr"}, "train\ta prompt\n:4\n"},
		{[]string{"coord", ""}, "add\tone more\n:4\n"},
		{[]string{"train", "--le"}, "--length\tvirtual tokens\n:4\n"},
		{[]string{"train", "--length", ""}, ":4\n"},
		{[]string{"coord", "add", "--method", ""}, "dpt\npt\n:4\n"},
		{[]string{"train", "--out", ""}, ":16\n"},
		{[]string{"train", "--prompt", ""}, ":0\n"},
	} {
		var out, errs bytes.Buffer
		code := Run(t.Context(), testTree(), append([]string{"__complete"}, test.args...),
			IO{Out: &out, Err: &errs})
		assert.Equalf(t, ExitDone, code, "%q, %q, %q", test.args, out.String(), errs.String())
		assert.Equalf(t, test.want, out.String(), "%q, %q", test.args, errs.String())
	}
}
