package cli

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Cobra generates the completions and the manual pages, and knows a flag only as pflag describes it.
// The functions in this file rewrite that description, so the tree cannot run a command afterward.

// Manual returns the underlying command, with every flag described as in the help. Cobra prints a
// flag's initial value after its name, which is zero if the default is computed. The placeholder
// therefore replaces it.
func (c *Command) Manual() *cobra.Command {
	c.visitFlags(func(_ *Command, f *Flag) {
		placeholder, _ := pflag.UnquoteUsage(f.flag)
		f.flag.Usage = f.text()
		f.flag.DefValue = cmp.Or(placeholder, "true|false")
	})
	return c.Cobra()
}

// registerCompletions lets cobra complete the values of all flags in the tree. Cobra keeps them in a
// global map, after which neither a command nor the job that it has run can be garbage collected.
func (c *Command) registerCompletions() {
	c.visitFlags(func(owner *Command, f *Flag) {
		placeholder, usage := pflag.UnquoteUsage(f.flag)
		f.flag.Usage = usage
		complete := func(_ *cobra.Command, _ []string, typed string) ([]string, cobra.ShellCompDirective) {
			return f.completions(typed), pathsFor(placeholder)
		}
		_ = owner.cobra.RegisterFlagCompletionFunc(f.flag.Name, complete) // It fails only if it is repeated.
	})
}

// completions returns the flag's values. In a list, each follows the items that have been typed, since the
// shell replaces the whole word.
func (f *Flag) completions(typed string) (lists []string) {
	if !f.isList {
		return f.values
	}

	items := typed[:strings.LastIndex(typed, ",")+1]
	for _, value := range f.values {
		lists = append(lists, items+value)
	}
	return lists
}

// pathsFor tells the shell which paths to offer for a placeholder.
func pathsFor(placeholder string) cobra.ShellCompDirective {
	switch {
	case strings.HasPrefix(placeholder, "DIR"):
		return cobra.ShellCompDirectiveFilterDirs
	case pathPlaceholder.MatchString(placeholder):
		return cobra.ShellCompDirectiveDefault
	}
	return cobra.ShellCompDirectiveNoFileComp
}

// visitFlags visits the flags of a command and of all its subcommands.
func (c *Command) visitFlags(visit func(owner *Command, f *Flag)) {
	for _, g := range c.allGroups() {
		for _, f := range g.flags {
			visit(c, f)
		}
	}
	for _, child := range c.children {
		child.visitFlags(visit)
	}
}
