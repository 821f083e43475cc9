package commands

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/internal/fsutil"
	"github.com/dptune/dpt/internal/owned"
)

func manCommand() *cli.Command {
	var dir string
	cmd := cli.NewCommand("dpt man", "--out DIR",
		"Generate manual pages for dpt, its subcommands, dpt-coord and dpt-worker.")
	cmd.Short = "Generate manual pages"
	cmd.Group("Output").String(&dir, "out", "write the pages to `DIR`", cli.NotEmpty).Required()
	cmd.Examples = []cli.Example{{Command: "dpt man --out ~/.local/share/man/man1 && man dpt-train"}}

	cmd.Run = func(context.Context, cli.IO) error {
		pages, err := manPages()
		if err != nil {
			return err
		}
		for name := range pages {
			if err := owned.CheckFile(filepath.Join(dir, name), ownManPage.Match); err != nil {
				return err
			}
		}

		if err := os.MkdirAll(dir, 0o755); err != nil {
			return err
		}
		for name, page := range pages {
			if err := fsutil.WriteFileAtomic(filepath.Join(dir, name), page); err != nil {
				return err
			}
		}
		return nil
	}

	return cmd
}

// ownManPage matches the title line of a page whose source is dpt.
var ownManPage = regexp.MustCompile(`(?m)^\.TH "DPT[^"]*" "1" "[^"]*" "dpt" `)

// manPages returns the manual pages of all commands by file name.
func manPages() (map[string][]byte, error) {
	pages := map[string][]byte{}
	var add func(c *cobra.Command) error
	add = func(c *cobra.Command) error {
		var page bytes.Buffer
		if err := doc.GenMan(c, &doc.GenManHeader{Source: "dpt"}, &page); err != nil {
			return err
		}
		pages[strings.ReplaceAll(c.CommandPath(), " ", "-")+".1"] = page.Bytes()

		for _, child := range c.Commands() {
			if !child.IsAvailableCommand() {
				continue
			}
			if err := add(child); err != nil {
				return err
			}
		}
		return nil
	}

	// The page of the dpt-coord program replaces the page of "dpt coord", which has the same name.
	for _, program := range programs() {
		root := program.Manual()
		escapeMarkdown(root)
		if err := add(root); err != nil {
			return nil, err
		}
	}
	return pages, nil
}

// escapeMarkdown escapes help text such as "</s>", which cobra/doc would interpret as markup.
func escapeMarkdown(c *cobra.Command) {
	escape := strings.NewReplacer(`*`, `\*`, `_`, `\_`, `<`, `\<`, `>`, `\>`).Replace
	c.Use = escape(c.Use)
	c.Long = escape(c.Long)
	c.Flags().VisitAll(func(f *pflag.Flag) { f.Usage, f.DefValue = escape(f.Usage), escape(f.DefValue) })
	for _, child := range c.Commands() {
		escapeMarkdown(child)
	}
}
