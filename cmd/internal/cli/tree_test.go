package cli

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"testing"
)

// testTree is a program with a command that has flags, and one that has commands of its own.
func testTree() *Tree {
	leaf := func(name string) RunFunc {
		return func(_ context.Context, args []string, std IO) error {
			method, dir, file, length := "dpt", "", "", 100
			c := NewCommand(name, "[flags]", "Runs one thing: "+name+". And [more].")
			g := c.Group("Job")
			g.Choice(&method, "method", "`NAME` of the method", "dpt", "pt")
			g.String(&dir, "out", "`DIR` for *all* files")
			g.String(&file, "prompt", "`FILE` of a prompt")
			g.Int(&length, "length", "virtual tokens")
			if err := c.Parse(args); err != nil {
				return err
			}
			fmt.Fprintln(std.Out, name, method)
			return nil
		}
	}
	return &Tree{
		Name:  "prog",
		About: "Does things.",
		Commands: []Subcommand{
			{Name: "train", Short: "a prompt", Run: leaf("prog train")},
			{Name: "coord", Short: "replicas", Tree: &Tree{
				Name: "prog coord", About: "Changes replicas.",
				Commands: []Subcommand{{Name: "add", Short: "one more", Run: leaf("prog coord add")}},
			}},
		},
	}
}

func TestTree(t *testing.T) {
	for _, test := range []struct {
		args string
		code int
		want string // in the output, or in the one line on standard error
	}{
		{"train --method pt", ExitDone, "prog train pt"},
		{"coord add", ExitDone, "prog coord add dpt"},
		{"--help", ExitDone, "Usage: prog COMMAND"},
		{"help coord", ExitDone, "Usage: prog coord COMMAND"},
		{"coord --help", ExitDone, "Usage: prog coord COMMAND"},
		{"help coord add", ExitDone, "Usage: prog coord add [flags]"},
		{"coord version", ExitDone, "prog "},
		{"", ExitUsage, "prog: no command given, want train, coord or help"},
		{"coord", ExitUsage, "prog coord: no command given, want add or help"},
		{"coord ad", ExitUsage, "prog coord: unknown command ad, did you mean add?"},
		{"trains", ExitUsage, "prog: unknown command trains, did you mean train?"},
		{"help train more", ExitUsage, "prog: unexpected argument more"},
		{"--method pt train", ExitUsage, "prog: found flag --method before a command"},
	} {
		var out, errs bytes.Buffer
		tree := testTree()
		args := strings.Fields(test.args)
		code := Run(t.Context(), tree.NameOf(args), tree.Run, args, IO{Out: &out, Err: &errs})
		if code != test.code || !strings.HasPrefix(out.String()+errs.String(), test.want) {
			t.Errorf("prog %s: exit %d, stdout %q, stderr %q; want exit %d and %q",
				test.args, code, out.String(), errs.String(), test.code, test.want)
		}
	}
}

// A shell's question ends with a directive, a sum of bits: 0 completes names of files too, 4 does
// not, 16 completes names of directories.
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
		code := Run(t.Context(), "prog", testTree().Run, append([]string{"__complete"}, test.args...),
			IO{Out: &out, Err: &errs})
		if code != ExitDone || out.String() != test.want || errs.Len() > 0 {
			t.Errorf("%q: exit %d, %q, %q, want %q", test.args, code, out.String(), errs.String(), test.want)
		}
	}
	for _, shell := range Shells() {
		var script bytes.Buffer
		err := CompletionScript(&script, shell, "prog-a")
		if err != nil || !strings.Contains(script.String(), "__complete") {
			t.Errorf("%s: %v, a script of %d bytes", shell, err, script.Len())
		}
	}
}

func TestManPages(t *testing.T) {
	pages, err := ManPages(t.Context(), "prog", testTree().Run)
	if err != nil {
		t.Fatal(err)
	}
	for name, want := range map[string][]string{
		"prog.1":           {`prog \- does things`, `\fBprog-train\fP(1)`},
		"prog-train.1":     {`prog-train \- runs one thing`, `\fB--out\fP \fIDIR\fP`, "DIR for *all* files", "[more]"},
		"prog-coord.1":     {`prog-coord \- changes replicas`},
		"prog-coord-add.1": {"virtual tokens (default 100)"},
	} {
		for _, text := range want {
			if !strings.Contains(string(pages[name]), text) {
				t.Errorf("%s lacks %q:\n%s", name, text, pages[name])
			}
		}
	}
	if len(pages) != 4 {
		t.Errorf("found %d pages, want 4", len(pages))
	}
}
