package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/agnivade/levenshtein"
	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
)

// Command is a cobra command with grouped, validated flags that can also be set from the
// environment or a TOML file.
type Command struct {
	Name     string // Name is the full command path, such as "dpt eval".
	Synopsis string // Synopsis follows Name in the usage line.
	Short    string // Short is the summary in the parent's help.
	About    string // About is the paragraph before the flags.
	Notes    string // Notes holds optional paragraphs after the flags.
	Examples []Example
	// Common lists the flags or subcommands that --help shows, if it omits any. --help-all shows all,
	// and also the notes and the part of each flag's description after its first semicolon.
	Common  []string
	Engines []string // Engines is printed by --version. Only the root's value is used.
	MaxArgs int      // MaxArgs is the maximum number of positional arguments.
	// Service marks a long-running command, which a blocked or closed log must neither stall nor kill.
	Service bool
	// CommandLineOnly ignores the environment and rejects --config. Set it when the arguments do
	// not come from the user who started this process.
	CommandLineOnly bool
	// DynamicFlags, if set, adds flags that depend on the unparsed arguments. Its error is reported
	// only to explain an unknown flag.
	DynamicFlags func(args []string) error
	// Run executes the command after its flags are validated. It must return soon after ctx is
	// done.
	Run func(ctx context.Context, std IO) error

	cobra             *cobra.Command
	parent            *Command
	children          []*Command
	rawArgs           []string
	shutdownExtension atomic.Int64       // See ExtendShutdown.
	fromEnvironment   map[string]string  // fromEnvironment maps a flag to the variable that has set it.
	typed             map[string]bool    // typed holds the flags of the command line.
	restored          map[string]bool    // restored holds those that Restore has set.
	ignored           []string           // ignored holds those of which Refuse has only warned.
	configKeys        []string           // configKeys holds the keys of the config file, as written there.
	stderr            io.Writer          // stderr is nil unless the command is run.
	secrets           map[string]*string // secrets holds the variables that Group.Secret has bound.
	dynamicErr        error
	exclusive         [][2]string
	set               *pflag.FlagSet
	groups            []*Group
	aliases           map[string]string // aliases maps alternative names to flag names.
	hints             map[string]string // hints maps unsupported flags to advice.
	log               *Log              // log holds the logging flags, if the command has them.
	help              bool
	helpAll           bool
	acceptsRunDir     bool // See AcceptRunDir.
	skipped           int  // skipped counts the arguments that became flags.
	version           bool
	config            string
}

// Example is a sample invocation with an optional caption.
type Example struct {
	Text    string
	Command string
}

// NewCommand returns a command with the flags --config, --help, --help-all and --version.
func NewCommand(name, synopsis, about string) *Command {
	c := &Command{
		Name: name, Synopsis: synopsis, About: about, aliases: map[string]string{}, hints: map[string]string{},
		secrets: map[string]*string{},
	}
	lastWord := name[strings.LastIndexByte(name, ' ')+1:]
	c.cobra = &cobra.Command{
		Use:               lastWord + " " + synopsis,
		Args:              cobra.ArbitraryArgs,
		RunE:              c.execute,
		ValidArgsFunction: c.completeArgs,
		SilenceErrors:     true,
		SilenceUsage:      true,
		DisableAutoGenTag: true,
		CompletionOptions: cobra.CompletionOptions{DisableDefaultCmd: true},
	}

	c.cobra.SetFlagErrorFunc(c.flagError)
	c.cobra.SetHelpFunc(func(cc *cobra.Command, _ []string) {
		cc.Print(c.Help(Width(cc.OutOrStdout()), c.helpAll))
	})

	c.set = c.cobra.Flags()
	c.set.SetNormalizeFunc(func(_ *pflag.FlagSet, name string) pflag.NormalizedName {
		name = strings.ReplaceAll(name, "_", "-")
		if canonical, ok := c.aliases[name]; ok {
			name = canonical
		}
		return pflag.NormalizedName(name)
	})

	c.set.BoolVarP(&c.help, "help", "h", false, "print this help and exit")
	c.set.BoolVar(&c.helpAll, "help-all", false, "print the help with all flags and exit")
	c.set.BoolVar(&c.version, "version", false, "print version, commit, Go version and engines, and exit")
	c.set.StringVar(&c.config, "config", "", "read flags from a TOML `FILE` (batch-size = 8); environment variables "+
		"(DPT_BATCH_SIZE=8) override the file, and the command line overrides both")

	return c
}

// Group returns the flag group with the given title, creating it if necessary. The help lists
// groups and flags in order of creation.
func (c *Command) Group(title string) *Group {
	for _, g := range c.groups {
		if g.title == title {
			return g
		}
	}
	g := &Group{title: title, cmd: c}
	c.groups = append(c.groups, g)
	return g
}

// Hint registers advice for a flag or subcommand that similar tools have but this command does not.
// The empty name stands for an unexpected argument. For a flag that the command has, the advice
// follows the error for an invalid value.
func (c *Command) Hint(name, advice string) { c.hints[name] = advice }

// AcceptRunDir lets the first argument stand for --out, unless that or --coord is set.
func (c *Command) AcceptRunDir() { c.acceptsRunDir = true }

// Exclusive makes it a usage error to set both flags, unless the command line overrides a variable.
func (c *Command) Exclusive(a, b string) { c.exclusive = append(c.exclusive, [2]string{a, b}) }

// Exclusive calls [Command.Exclusive] on the group's command.
func (g *Group) Exclusive(a, b string) { g.cmd.Exclusive(a, b) }

// Parse sets and validates the flags without running the command.
func (c *Command) Parse(args []string) error {
	if err := c.cobra.ParseFlags(args); err != nil {
		return c.usageError("", err)
	}
	if c.help || c.helpAll || c.version {
		return c.Usagef("--help and --version are not supported here")
	}
	return c.validate()
}

func (c *Command) execute(cc *cobra.Command, _ []string) error {
	if c.helpAll {
		return pflag.ErrHelp
	}
	if c.version {
		return c.printVersion()
	}
	if err := c.validate(); err != nil {
		return err
	}
	c.stderr = cc.ErrOrStderr()
	c.warn()
	return c.Run(cc.Context(), IO{In: cc.InOrStdin(), Out: cc.OutOrStdout(), Err: cc.ErrOrStderr()})
}

func (c *Command) flagError(_ *cobra.Command, err error) error {
	if c.help || c.helpAll { // The user may be looking for the right flag.
		return pflag.ErrHelp
	}
	if _, unknown := errors.AsType[*pflag.NotExistError](err); unknown && c.dynamicErr != nil {
		return fmt.Errorf("%s: %w", c.explain(err), c.dynamicErr)
	}
	return c.usageError("", err)
}

func (c *Command) completeArgs(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	if c.MaxArgs > 0 {
		return nil, cobra.ShellCompDirectiveDefault
	}
	return nil, cobra.ShellCompDirectiveNoFileComp
}

// validate applies the environment and the config file, then checks arguments and required flags.
func (c *Command) validate() error {
	if err := c.readSources(); err != nil {
		return err
	}

	if c.acceptsRunDir && c.Arg(0) != "" && !c.Changed("out") && !c.Changed("coord") {
		if err := c.takeRunDir(); err != nil {
			return err
		}
	}

	if len(c.Args()) > c.MaxArgs {
		extra := c.Arg(c.MaxArgs)
		if strings.EqualFold(extra, "true") || strings.EqualFold(extra, "false") {
			return c.Usagef("unexpected argument %s; write a Boolean flag as --name=%s", extra, strings.ToLower(extra))
		}
		return c.Usagef("unexpected argument %s; %s", quoteIfNeeded(extra),
			cmp.Or(c.hints[""], "the usage is "+c.Name+" "+c.Synopsis))
	}

	for _, pair := range c.exclusive {
		if c.Changed(pair[0]) && c.Changed(pair[1]) {
			return c.Usagef("--%s and --%s are mutually exclusive", pair[0], pair[1])
		}
	}

	for _, g := range c.groups {
		for _, f := range g.flags {
			if f.required && !f.flag.Changed {
				metavar, usage := pflag.UnquoteUsage(f.flag)
				return c.Usagef("--%s is missing, want --%s %s (%s)", f.flag.Name, f.flag.Name, metavar, usage)
			}
		}
	}

	return nil
}

// takeRunDir turns the first argument into --out. See AcceptRunDir.
func (c *Command) takeRunDir() error {
	dir := c.Arg(0)
	if err := cmp.Or(NotURL(dir), ExistingDir(dir)); err != nil {
		return c.Usagef("%s: %v", quoteIfNeeded(dir), err)
	}
	if next := c.Arg(1); next != "" && next != dir && ExistingDir(next) == nil {
		return c.Usagef("%s and %s are both run directories; pass one at a time",
			quoteIfNeeded(dir), quoteIfNeeded(next))
	}

	c.skipped = 1
	return c.set.Set("out", dir)
}

// Has reports whether the named flag is defined.
func (c *Command) Has(name string) bool { return c.set.Lookup(name) != nil }

// Changed reports whether the flag was set by an argument, the environment or the config file.
func (c *Command) Changed(name string) bool { return c.set.Changed(name) }

// Args returns the positional arguments.
func (c *Command) Args() []string { return c.set.Args()[c.skipped:] }

// Arg returns positional argument i, or "" if there is none.
func (c *Command) Arg(i int) string { return c.set.Arg(c.skipped + i) }

// CommandLine returns the invocation of the running command, quoted for a POSIX shell. A
// placeholder replaces each secret.
func (c *Command) CommandLine() string {
	args := slices.Clone(c.rawArgs)
	for i, arg := range c.rawArgs {
		flag, _, inline := strings.Cut(arg, "=")
		name, isFlag := strings.CutPrefix(flag, "--")
		switch {
		case !isFlag || c.secrets[name] == nil:
		case inline:
			args[i] = flag + "=" + strings.ToUpper(name)
		case i+1 < len(args):
			args[i+1] = strings.ToUpper(name)
		}
	}
	return Invocation(c.Name, args...)
}

// Usagef returns a *[UsageError] for this command.
func (c *Command) Usagef(format string, args ...any) error {
	var causes []error
	for _, arg := range args {
		if err, ok := arg.(error); ok {
			causes = append(causes, err)
		}
	}
	return &UsageError{Command: c.Name, Message: fmt.Sprintf(format, args...), Cause: errors.Join(causes...)}
}

// usageError restates an error of pflag after a prefix.
func (c *Command) usageError(prefix string, err error) error {
	return &UsageError{Command: c.Name, Message: prefix + c.explain(err), Cause: err}
}

// explain rewrites a pflag error to state the flag, its value and the requirement.
func (c *Command) explain(err error) string {
	var unknown *pflag.NotExistError
	var missing *pflag.ValueRequiredError
	var invalid *pflag.InvalidValueError
	var syntax *pflag.InvalidSyntaxError
	switch {
	case errors.As(err, &unknown):
		if short := unknown.GetSpecifiedShortnames(); short != "" {
			text := fmt.Sprintf("unknown flag -%s in -%s", unknown.GetSpecifiedName(), short)
			if advice := c.hints["-"+short]; advice != "" {
				return fmt.Sprintf("unknown flag -%s; %s", short, advice)
			}
			if c.MaxArgs > 0 {
				text += "; put -- before an argument that starts with a hyphen"
			}
			return text
		}

		name := unknown.GetSpecifiedName()
		if advice := c.hints[strings.ReplaceAll(name, "_", "-")]; advice != "" {
			return fmt.Sprintf("unknown flag --%s; %s", name, advice)
		}
		if near := c.nearest(name); near != "" {
			return fmt.Sprintf("unknown flag --%s, did you mean --%s?", name, near)
		}

		return fmt.Sprintf("unknown flag --%s", name)
	case errors.As(err, &missing):
		metavar, usage := pflag.UnquoteUsage(missing.GetFlag())
		return fmt.Sprintf("--%s has no value, want %s (%s)", missing.GetFlag().Name, metavar, usage)
	case errors.As(err, &invalid):
		name := invalid.GetFlag().Name
		want := "want true or false"
		if bad, ok := errors.AsType[*badValue](err); ok {
			want = bad.Error()
		}
		if advice := c.hints[name]; advice != "" {
			want += "; " + advice
		}
		return fmt.Sprintf("--%s %s: %s", name, quoteIfNeeded(invalid.GetValue()), want)
	case errors.As(err, &syntax):
		return fmt.Sprintf("bad flag %s, want --name or --name=value", quoteIfNeeded(syntax.GetSpecifiedFlag()))
	}

	return err.Error()
}

// nearest suggests a flag for a misspelled name.
func (c *Command) nearest(name string) string {
	var names []string
	c.set.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return Nearest(name, names)
}

// Nearest returns the name closest to typed, or "" if none is close. A name is close if its edit
// distance is at most two and less than half its length.
func Nearest(typed string, names []string) string {
	best := ""
	bestDistance := 3
	for _, name := range names {
		distance := levenshtein.ComputeDistance(typed, name)
		if distance < bestDistance && 2*distance < len(name) {
			best = name
			bestDistance = distance
		}
	}
	return best
}

// quoteIfNeeded quotes a value that could be misread in a sentence.
func quoteIfNeeded(value string) string {
	const del = 0x7f
	needsQuotes := func(r rune) bool { return r <= ' ' || r == '"' || r == del }
	if value == "" || strings.ContainsFunc(value, needsQuotes) {
		return fmt.Sprintf("%q", value)
	}
	return value
}
