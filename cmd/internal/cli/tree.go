package cli

import (
	"io"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// NewParent returns a command that only has subcommands, such as "dpt" or "dpt data".
func NewParent(name, about string) *Command {
	c := NewCommand(name, "COMMAND [flags]", about)
	// Stop at a misspelled subcommand, so that it is reported instead of its flags.
	c.set.SetInterspersed(false)

	c.cobra.RunE = func(_ *cobra.Command, args []string) error {
		switch {
		case c.helpAll, len(args) == 0 && c.parent == nil && !c.version:
			return pflag.ErrHelp
		case c.version, len(args) > 0 && args[0] == "version":
			return c.printVersion()
		case len(args) == 0:
			return c.Usagef("no command given, want %s", english.WordSeries(c.childNames(), "or"))
		case args[0] == "help": // Cobra installs the help command on the root only.
			return c.printHelp(args[1:])
		}
		return c.unknownCommand(args[0])
	}

	c.cobra.SetHelpCommand(&cobra.Command{
		Use:   "help [COMMAND]",
		Short: "Show help for a command",
		RunE:  func(_ *cobra.Command, args []string) error { return c.printHelp(args) },
	})
	return c
}

// Add adds subcommands, which the help lists under heading.
func (c *Command) Add(heading string, children ...*Command) {
	c.cobra.AddGroup(&cobra.Group{ID: heading, Title: heading})
	for _, child := range children {
		child.parent = c
		child.cobra.GroupID = heading
		c.children = append(c.children, child)
		c.cobra.AddCommand(child.Cobra())
	}
}

// AddHidden adds subcommands that the help omits, because only the project's own checks need them.
func (c *Command) AddHidden(children ...*Command) {
	for _, child := range children {
		child.parent = c
		child.cobra.Hidden = true
		c.children = append(c.children, child)
		c.cobra.AddCommand(child.Cobra())
	}
}

// Cobra returns the underlying command, with its documentation filled in.
func (c *Command) Cobra() *cobra.Command {
	c.cobra.Short = c.Short
	c.cobra.Long = strings.TrimSpace(c.About + "\n\n" + c.Notes)
	c.cobra.Example = formatExamples(c.Examples, maxWidth)
	return c.cobra
}

// find returns the deepest command that args name, and the remaining arguments.
func (c *Command) find(args []string) (*Command, []string) {
	for _, child := range c.children {
		if len(args) > 0 && child.cobra.Name() == args[0] {
			return child.find(args[1:])
		}
	}
	return c, args
}

func (c *Command) printHelp(path []string) error {
	topic, rest := c.find(path)
	switch {
	case len(rest) == 0:
		return topic.cobra.Help()
	case len(topic.children) > 0:
		return topic.unknownCommand(rest[0])
	}
	return c.Usagef("unexpected argument %s, want help COMMAND", quoteIfNeeded(rest[0]))
}

func (c *Command) printVersion() error {
	if c.parent != nil {
		return c.parent.printVersion()
	}
	program, _, _ := strings.Cut(c.Name, " ")
	_, err := io.WriteString(c.cobra.OutOrStdout(), VersionText(program, c.Engines))
	return err
}

func (c *Command) unknownCommand(name string) error {
	if advice := c.hints[name]; advice != "" {
		return c.Usagef("unknown command %s; %s", name, advice)
	}
	if near := Nearest(name, c.childNames()); near != "" {
		return c.Usagef("unknown command %s, did you mean %s?", quoteIfNeeded(name), near)
	}
	return c.Usagef("unknown command %s, want %s", quoteIfNeeded(name), english.WordSeries(c.childNames(), "or"))
}

func (c *Command) childNames() (names []string) {
	for _, child := range c.children {
		if !child.cobra.Hidden {
			names = append(names, child.cobra.Name())
		}
	}
	return append(names, "help")
}
