package cli

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/spf13/pflag"

	"github.com/dptune/dpt/internal/fsutil"
)

// Where the values of flags come from, besides the command line: the environment, and a file. A
// value from there passes the same checks.

// environmentPrefix begins the names of the variables that stand for flags.
const environmentPrefix = "DPT_"

// variableOf is the environment variable that stands for a flag.
func variableOf(flag string) string {
	return environmentPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// readSources sets the flags that the command line has not set.
func (c *Command) readSources() error {
	if c.CommandLineOnly {
		if c.Changed("config") {
			return c.Usagef("--config is not supported here; pass the flags directly")
		}
		return nil
	}
	var names []string
	c.set.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	for _, name := range append(names, slices.Sorted(maps.Keys(c.aliases))...) {
		// An empty variable counts as unset, because a manifest cannot always omit one.
		value := os.Getenv(variableOf(name))
		if c.Changed(name) || value == "" || name == "help" || name == "version" {
			continue
		}
		if err := c.set.Set(name, value); err != nil {
			return c.Usagef("%s: %s", variableOf(name), c.explain(err))
		}
	}
	if c.config == "" {
		return nil
	}
	return c.readFile(c.config)
}

// readFile sets the flags that are not set yet from a TOML file. A table there is for the command
// of its name, and goes before the rest.
func (c *Command) readFile(path string) error {
	data, err := fsutil.ReadFile(path)
	if err != nil {
		return c.Usagef("--config: %v", err)
	}
	var all map[string]any
	if err := toml.Unmarshal(data, &all); err != nil {
		if parse, ok := errors.AsType[toml.ParseError](err); ok {
			return c.Usagef("--config %s: line %d: %s", path, parse.Position.Line, parse.Message)
		}
		return c.Usagef("--config %s: %v", path, err)
	}
	own := strings.TrimPrefix(c.Name, "dpt ")
	if table, ok := all[own].(map[string]any); ok {
		if err := c.readTable(path, table); err != nil {
			return err
		}
	}
	maps.DeleteFunc(all, func(name string, value any) bool {
		_, table := value.(map[string]any)
		return table && (name == own || Nearest(name, []string{own}) == "") // another command's
	})
	return c.readTable(path, all)
}

func (c *Command) readTable(path string, table map[string]any) error {
	given := map[string]bool{} // before this table
	c.set.Visit(func(f *pflag.Flag) { given[f.Name] = true })
	for _, name := range slices.Sorted(maps.Keys(table)) {
		f := c.set.Lookup(name)
		if f == nil || f.Name == "config" || f.Name == "help" || f.Name == "version" {
			text := fmt.Sprintf("--config %s: unknown setting %s", path, quoteIfNeeded(name))
			if near := c.nearest(name); near != "" {
				text += ", did you mean " + near + "?"
			}
			return c.Usagef("%s", text)
		}
		if given[f.Name] {
			continue
		}
		values, err := textsOf(table[name])
		if err != nil {
			return c.Usagef("--config %s: %s: %v", path, name, err)
		}
		for _, value := range values {
			if err := c.set.Set(f.Name, value); err != nil {
				return c.Usagef("--config %s: %s", path, c.explain(err))
			}
		}
	}
	return nil
}

// textsOf is a TOML value as one would type it on the command line: a list gives several.
func textsOf(value any) ([]string, error) {
	switch v := value.(type) {
	case string:
		return []string{v}, nil
	case bool:
		return []string{strconv.FormatBool(v)}, nil
	case int64:
		return []string{strconv.FormatInt(v, 10)}, nil
	case float64:
		return []string{strconv.FormatFloat(v, 'g', -1, 64)}, nil
	case []any:
		var list []string
		for _, item := range v {
			texts, err := textsOf(item)
			if err != nil {
				return nil, err
			}
			list = append(list, texts...)
		}
		return list, nil
	}
	return nil, fmt.Errorf("found a %T, want a text, a number, true, false or a list of them", value)
}

// Values are all flags with their values, as they were resolved.
func (c *Command) Values() map[string]string {
	values := map[string]string{}
	for _, g := range c.groups {
		for _, f := range g.flags {
			values[f.flag.Name] = f.flag.Value.String()
		}
	}
	return values
}
