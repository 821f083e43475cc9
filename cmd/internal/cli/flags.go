package cli

import (
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/pflag"
)

// Group is a set of flags under one help heading. Its methods bind a variable, whose current value
// becomes the default. Back quotes in the usage text mark the placeholder, as in "read the prompt
// from `FILE`". A flag whose placeholder matches pathPlaceholder refuses a URL.
type Group struct {
	title string
	cmd   *Command
	flags []*Flag
}

// Flag is a flag that is bound to a variable.
type Flag struct {
	cmd         *Command
	flag        *pflag.Flag
	aliases     []string
	defaultText string
	values      []string // values lists the shell completions.
	isList      bool     // isList is set if the completions may follow a comma.
	required    bool
	private     bool   // See Private.
	urlPrefix   string // See AcceptURLs.
}

// Required makes it a usage error to omit the flag.
func (f *Flag) Required() *Flag {
	f.required = true
	return f
}

// DefaultText overrides how the help describes the default.
func (f *Flag) DefaultText(text string) *Flag {
	f.defaultText = text
	return f
}

// Complete sets the values for shell completion.
func (f *Flag) Complete(values ...string) *Flag {
	f.values = values
	return f
}

// CompleteItems is like Complete for each item of a comma-separated list.
func (f *Flag) CompleteItems(values ...string) *Flag {
	f.isList = true
	return f.Complete(values...)
}

// Alias adds an alternative name, which also works in the environment and in config files.
func (f *Flag) Alias(name string) *Flag {
	f.cmd.aliases[name] = f.flag.Name
	f.aliases = append(f.aliases, name)
	return f
}

// Int binds an integer.
func (g *Group) Int(dst *int, name, usage string, checks ...Check[int]) *Flag {
	return bind(g, dst, name, usage, "N", strconv.Itoa, func(s string) (int, error) {
		v, err := strconv.Atoi(s)
		return v, orWant(err, "want an integer")
	}, checks)
}

// IntWithHint is like Int, but adds hint to the error for a value that is not an integer.
func (g *Group) IntWithHint(dst *int, name, usage, hint string, checks ...Check[int]) *Flag {
	return bind(g, dst, name, usage, "N", strconv.Itoa, func(s string) (int, error) {
		v, err := strconv.Atoi(s)
		return v, orWant(err, "want an integer; "+hint)
	}, checks)
}

// Int64 binds a 64-bit integer.
func (g *Group) Int64(dst *int64, name, usage string, checks ...Check[int64]) *Flag {
	return bind(g, dst, name, usage, "N", func(v int64) string { return strconv.FormatInt(v, 10) },
		func(s string) (int64, error) {
			v, err := strconv.ParseInt(s, 10, 64)
			return v, orWant(err, "want an integer")
		}, checks)
}

// Uint64 binds a non-negative integer.
func (g *Group) Uint64(dst *uint64, name, usage string, checks ...Check[uint64]) *Flag {
	return bind(g, dst, name, usage, "N", func(v uint64) string { return strconv.FormatUint(v, 10) },
		func(s string) (uint64, error) {
			v, err := strconv.ParseUint(s, 10, 64)
			return v, orWant(err, "want an integer from 0 to 18446744073709551615")
		}, checks)
}

// Float binds a finite number.
func (g *Group) Float(dst *float64, name, usage string, checks ...Check[float64]) *Flag {
	return bind(g, dst, name, usage, "X", func(v float64) string { return strconv.FormatFloat(v, 'g', -1, 64) },
		func(s string) (float64, error) {
			v, err := strconv.ParseFloat(s, 64)
			if err == nil && (math.IsNaN(v) || math.IsInf(v, 0)) {
				err = strconv.ErrRange
			}
			return v, orWant(err, "want a finite number")
		}, checks)
}

// String binds a string.
func (g *Group) String(dst *string, name, usage string, checks ...Check[string]) *Flag {
	return bind(g, dst, name, usage, "TEXT", func(v string) string { return v },
		func(s string) (string, error) { return s, nil }, checks)
}

// Secret binds a string that [Command.Values] and [Command.CommandLine] omit. It has no checks,
// because their errors would quote it.
func (g *Group) Secret(dst *string, name, usage string) *Flag {
	g.cmd.secrets[name] = dst
	return bind(g, dst, name, usage, "TEXT", func(string) string { return "" },
		func(s string) (string, error) { return s, nil }, nil)
}

// Choice binds one of the given values, matched exactly.
func (g *Group) Choice(dst *string, name, usage string, values ...string) *Flag {
	return bind(g, dst, name, usage, strings.Join(values, "|"), func(v string) string { return v },
		func(s string) (string, error) { return s, nil }, []Check[string]{OneOf(values...)}).Complete(values...)
}

// Duration binds a duration such as 500ms, 30s or 5m.
func (g *Group) Duration(dst *time.Duration, name, usage string, checks ...Check[time.Duration]) *Flag {
	return bind(g, dst, name, usage, "TIME", time.Duration.String, func(s string) (time.Duration, error) {
		v, err := time.ParseDuration(s)
		return v, orWant(err, "want a duration such as 500ms, 30s or 5m")
	}, checks)
}

// Bool binds a Boolean flag.
func (g *Group) Bool(dst *bool, name, usage string) *Flag {
	g.cmd.set.BoolVar(dst, name, *dst, usage)
	return g.add(name)
}

// ShortBool binds a Boolean flag with a one-letter shorthand.
func (g *Group) ShortBool(dst *bool, name, letter, usage string) *Flag {
	g.cmd.set.BoolVarP(dst, name, letter, *dst, usage)
	return g.add(name)
}

// Strings binds a repeatable, comma-separated list and validates each item. The first occurrence
// replaces the default.
func (g *Group) Strings(dst *[]string, name, usage string, checks ...Check[string]) *Flag {
	first := true
	return bind(g, dst, name, usage, "TEXT,...", func(v []string) string { return strings.Join(v, ",") },
		func(s string) ([]string, error) {
			var list []string
			if !first {
				list = *dst
			}

			for item := range strings.SplitSeq(s, ",") {
				for _, check := range checks {
					if err := check(item); err != nil {
						return nil, err
					}
				}
				list = append(list, item)
			}

			first = false
			return list, nil
		}, nil)
}

// Repeated binds a list with one item for each occurrence of the flag, which may contain commas.
func (g *Group) Repeated(dst *[]string, name, usage string) *Flag {
	return bind(g, dst, name, usage, "TEXT", func(v []string) string { return strings.Join(v, " ") },
		func(s string) ([]string, error) { return append(*dst, s), nil }, nil)
}

// Names returns the group's flag names in order of definition.
func (g *Group) Names() []string {
	names := make([]string, len(g.flags))
	for i, f := range g.flags {
		names[i] = f.flag.Name
	}
	return names
}

func (g *Group) add(name string) *Flag {
	f := &Flag{cmd: g.cmd, flag: g.cmd.set.Lookup(name)}
	g.flags = append(g.flags, f)
	return f
}

// bind defines a flag that stores a value only after it has passed all checks.
func bind[T any](g *Group, dst *T, name, usage, metavar string, format func(T) string, parse func(string) (T, error),
	checks []Check[T]) *Flag {
	v := &value[T]{dst: dst, metavar: metavar, format: format, parse: parse, checks: checks}
	g.cmd.set.Var(v, name, usage)
	v.flag = g.add(name)
	return v.flag
}

// value adapts a variable to pflag.Value.
type value[T any] struct {
	flag    *Flag
	dst     *T
	metavar string
	format  func(T) string
	parse   func(string) (T, error)
	checks  []Check[T]
}

func (v *value[T]) String() string { return v.format(*v.dst) }
func (v *value[T]) Type() string   { return v.metavar }

func (v *value[T]) Set(text string) error {
	if err := v.flag.checkURL(text); err != nil {
		return &badValue{err}
	}
	parsed, err := v.parse(text)
	if err != nil {
		return &badValue{err}
	}
	for _, check := range v.checks {
		if err := check(parsed); err != nil {
			return &badValue{err}
		}
	}
	*v.dst = parsed
	return nil
}

// badValue distinguishes validation errors from pflag's own errors.
type badValue struct{ error }

func (e *badValue) Unwrap() error { return e.error }

func orWant(err error, want string) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("%s", want)
}
