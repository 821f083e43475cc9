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
	var err error
	c.set.VisitAll(func(f *pflag.Flag) {
		// An empty variable is as good as none: who writes manifests cannot always leave one out.
		value := os.Getenv(variableOf(f.Name))
		if err != nil || f.Changed || value == "" || f.Name == "help" || f.Name == "version" {
			return
		}
		if failed := c.set.Set(f.Name, value); failed != nil {
			err = c.Usagef("%s: %s", variableOf(f.Name), c.explain(failed))
		}
	})
	if err != nil || c.config == "" {
		return err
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
