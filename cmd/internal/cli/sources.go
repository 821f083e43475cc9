package cli

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
	"github.com/spf13/pflag"

	"github.com/dptune/dpt/internal/setting"
)

const environmentPrefix = "DPT_"

// envName returns the environment variable for a flag.
func envName(flag string) string {
	return environmentPrefix + strings.ToUpper(strings.ReplaceAll(flag, "-", "_"))
}

// readSources fills unset flags from the environment and then from the config file.
func (c *Command) readSources() error {
	c.typed = map[string]bool{}
	c.fromEnvironment = map[string]string{}
	c.set.Visit(func(f *pflag.Flag) { c.typed[f.Name] = !c.restored[f.Name] })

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
		value := os.Getenv(envName(name))
		if c.Changed(name) || value == "" || commandLineOnly(name) || c.isExcluded(name) {
			continue
		}
		if err := c.set.Set(name, value); err != nil {
			return c.usageError(envName(name)+": ", err)
		}
		c.fromEnvironment[c.set.Lookup(name).Name] = envName(name)
	}

	if c.config == "" {
		return nil
	}
	return c.readFile(c.config)
}

// isExcluded reports whether the command line has the other flag of a mutually exclusive pair. It then
// takes precedence over this flag's variable, as --cpu does on a machine that exports DPT_GPU.
func (c *Command) isExcluded(name string) bool {
	isGiven := func(other string) bool { return c.typed[other] || c.restored[other] }
	return slices.ContainsFunc(c.exclusive, func(pair [2]string) bool {
		return pair[0] == name && isGiven(pair[1]) || pair[1] == name && isGiven(pair[0])
	})
}

// environmentNote names the variables behind the flags and values that an error's message mentions,
// or is empty. The message alone would puzzle a user who has typed neither.
func (c *Command) environmentNote(message string) (note string) {
	for _, name := range slices.Sorted(maps.Keys(c.fromEnvironment)) {
		// A message may spell --batch-size as batch_size or batch size.
		mention := `\b` + strings.ReplaceAll(name, "-", "[-_ ]") + `\b`
		value := c.set.Lookup(name).Value.String()
		if strings.Trim(value, "0123456789.") != "" { // A number may occur by chance.
			mention += `|(^|[ "=])` + regexp.QuoteMeta(strings.ToValidUTF8(value, "")) + `($|[ ":;,/])`
		}
		if regexp.MustCompile(mention).MatchString(message) {
			note += fmt.Sprintf("; %s sets --%s", c.fromEnvironment[name], name)
		}
	}
	return note
}

// aliasNote names the aliases that the user wrote for the flags that an error's message mentions,
// or is empty. Messages use a flag's main name, which that user may never have seen.
func (c *Command) aliasNote(message string) (note string) {
	written := slices.Clone(c.configKeys)
	for _, arg := range c.rawArgs {
		flag, _, _ := strings.Cut(arg, "=")
		if name, isFlag := strings.CutPrefix(flag, "--"); isFlag {
			written = append(written, name)
		}
	}
	slices.Sort(written)

	for _, alias := range slices.Compact(written) {
		name, isAlias := c.aliases[strings.ReplaceAll(alias, "_", "-")]
		if isAlias && regexp.MustCompile(`--`+name+`($|[^\w-])`).MatchString(message) {
			note += fmt.Sprintf("; --%s is another name for --%s", alias, name)
		}
	}
	return note
}

// Refuse returns a usage error if one of the named flags is on the command line, because it "has no
// effect" followed by where. A variable or a config file may be meant for other commands too, so a
// flag from there causes only a warning, and [Command.Values] then gives its default.
func (c *Command) Refuse(where string, names ...string) error {
	for _, name := range names {
		switch {
		case c.typed[name]:
			return c.Usagef("--%s has no effect %s", name, where)
		case c.Changed(name):
			c.logger().Warn("a flag has no effect "+where, "flag", "--"+name,
				"from", cmp.Or(c.fromEnvironment[name], c.config))
			c.ignored = append(c.ignored, name)
		}
	}
	return nil
}

// Restore sets a flag to the value that an earlier command had. That value may have come from a variable,
// so [Command.Refuse] does not take it for a part of the command line. Call it before parsing.
func (c *Command) Restore(name, value string) error {
	if c.restored == nil {
		c.restored = map[string]bool{}
	}
	c.restored[name] = true
	return c.set.Set(name, value)
}

// Typed reports whether a flag is on the command line.
func (c *Command) Typed(name string) bool { return c.typed[name] }

// GivenArgs returns those of the named flags that the command line or the config file has set, as
// --NAME=VALUE, to pass to another command. That command reads the environment itself.
func (c *Command) GivenArgs(names ...string) (args []string) {
	for _, name := range names {
		if !c.Changed(name) || c.fromEnvironment[name] != "" {
			continue
		}
		value := c.set.Lookup(name).Value.String()
		if secret, isSecret := c.secrets[name]; isSecret {
			value = *secret
		}
		args = append(args, "--"+name+"="+value)
	}
	return args
}

func (c *Command) logger() *slog.Logger {
	if c.stderr == nil {
		return slog.New(slog.DiscardHandler)
	}
	return c.loggerFor(c.stderr)
}

func (c *Command) loggerFor(w io.Writer) *slog.Logger {
	return cmp.Or(c.log, new(DefaultLog())).Logger(w)
}

// warn reports likely mistakes in the sources of the flags.
func (c *Command) warn() {
	if c.CommandLineOnly {
		return
	}
	c.warnOfMisspelledVariables(c.logger())
	c.warnOfReadableSecrets(c.logger())
}

// warnOfMisspelledVariables reports the environment variables that resemble a flag of this command
// but name none. Other unknown variables may be meant for another command, and are not reported.
func (c *Command) warnOfMisspelledVariables(logger *slog.Logger) {
	for _, entry := range slices.Sorted(slices.Values(os.Environ())) {
		variable, value, _ := strings.Cut(entry, "=")
		rest, ok := strings.CutPrefix(variable, environmentPrefix)
		name := strings.ToLower(strings.ReplaceAll(rest, "_", "-"))
		if !ok || value == "" {
			continue
		}
		if c.Has(name) && variable == envName(name) {
			continue
		}
		if near := c.nearest(name); near != "" && !c.Changed(near) && !commandLineOnly(near) {
			logger.Warn("ignoring an environment variable that names no flag of this command",
				"variable", variable, "did_you_mean", envName(near))
		}
	}
}

// commandLineOnly reports whether the named flag requests information instead of setting a value.
func commandLineOnly(name string) bool { return strings.HasPrefix(name, "help") || name == "version" }

// readFile fills unset flags from a TOML file. The table named after the command overrides
// top-level keys, and other commands' tables are ignored.
func (c *Command) readFile(path string) error {
	if err := NotURL(path); err != nil {
		return c.Usagef("--config %s: %v", path, err)
	}
	data, err := setting.ReadTOML(path)
	if err != nil {
		return c.Usagef("--config: %v", err)
	}

	var all map[string]any
	if _, err := setting.DecodeTOML(data, &all); err != nil {
		if parse, ok := errors.AsType[toml.ParseError](err); ok {
			return c.Usagef("--config %s: line %d: %s; the file must be TOML", path, parse.Position.Line,
				syntaxProblem(parse))
		}
		return c.Usagef("--config %s: %v", path, err)
	}

	tables := map[string]map[string]any{}
	if err := c.takeTables(path, "", all, tables); err != nil {
		return err
	}
	if err := c.readTable(path, tables[tableName(c.Name)]); err != nil {
		return err
	}
	return c.readTable(path, all)
}

// ConfigTables names the table of each command in a config file. The three programs share such a file,
// but none has the commands of the others.
var ConfigTables = []string{
	"train", "resume", "sweep", "wait", "fetch", "doctor", "status", "logs", "dashboard", "report", "eval",
	"predict", "serve", "export", "score", "tokenize", "certs", "completion", "man", "bench step",
	"data get", "data preview", "data batches", "model get", "model list", "model export",
	"token create", "token generate", "token list", "token revoke",
	"coord add", "coord list", "coord recover", "coord remove", "dpt-coord", "dpt-worker",
}

func tableName(command string) string { return strings.TrimPrefix(command, "dpt ") }

// takeTables moves the tables of commands from a part of a config file to found. prefix holds the names
// of the tables around that part. Any other table is an error, because no command would read it.
func (c *Command) takeTables(path, prefix string, part map[string]any, found map[string]map[string]any) error {
	known := append(slices.Clone(ConfigTables), tableName(c.Name))
	for _, key := range slices.Sorted(maps.Keys(part)) {
		name := prefix + key
		table, isTable := part[key].(map[string]any)
		isParent := slices.ContainsFunc(known, func(other string) bool { return strings.HasPrefix(other, name+" ") })
		switch {
		case !isTable && prefix == "":
			continue
		case isTable && slices.Contains(known, name) && found[name] == nil:
			found[name] = table
		case isTable && isParent:
			if err := c.takeTables(path, name+" ", table, found); err != nil {
				return err
			}
		default:
			if !isTable {
				name = strings.TrimSpace(prefix)
			}
			example := cmp.Or(Nearest(name, known), tableName(c.Name))
			return c.Usagef("--config %s: the table [%s] names no command; move its settings to the top of the "+
				"file, or to a table such as [%s]", path, quoteIfNeeded(name), strings.ReplaceAll(example, " ", "."))
		}
		delete(part, key)
	}
	return nil
}

// syntaxProblem returns the parser's message, unless that could quote a secret. Commands share a
// file, so the secret need not be one of this command's flags.
func syntaxProblem(err toml.ParseError) string {
	key := err.LastKey[strings.LastIndexByte(err.LastKey, '.')+1:]
	if key == "secret" || key == "token" {
		return "want one " + key + " in quotes"
	}
	return err.Message
}

func (c *Command) readTable(path string, table map[string]any) error {
	given := map[string]bool{}
	c.set.Visit(func(f *pflag.Flag) { given[f.Name] = true })
	for _, name := range slices.Sorted(maps.Keys(table)) {
		f := c.set.Lookup(name)
		if f == nil || f.Name == "config" || commandLineOnly(f.Name) {
			text := fmt.Sprintf("--config %s: unknown setting %s", path, quoteIfNeeded(name))
			if near := c.nearest(name); near != "" {
				text += ", did you mean " + near + "?"
			} else {
				text += "; " + cmp.Or(c.hints[name], "remove it, or move it to its command's table, such as [train]")
			}
			return c.Usagef("%s", text)
		}

		if given[f.Name] {
			continue
		}

		c.configKeys = append(c.configKeys, name)
		values, err := flagValues(table[name])
		if err != nil {
			return c.Usagef("--config %s: %s: %v", path, name, err)
		}

		for _, value := range values {
			if err := c.set.Set(f.Name, value); err != nil {
				return c.usageError("--config "+path+": ", err)
			}
		}
	}

	return nil
}

// flagValues converts a TOML value to flag arguments. An array yields one argument per element.
func flagValues(value any) ([]string, error) {
	switch v := value.(type) {
	case string, bool, int64, float64:
		return []string{fmt.Sprint(v)}, nil
	case []any:
		var list []string
		for _, item := range v {
			texts, err := flagValues(item)
			if err != nil {
				return nil, err
			}
			list = append(list, texts...)
		}
		return list, nil
	}
	return nil, fmt.Errorf("got a %T, want a string, number, Boolean or array", value)
}

// Values returns the resolved value of every flag.
func (c *Command) Values() map[string]string {
	values := map[string]string{}
	for _, g := range c.groups {
		for _, f := range g.flags {
			values[f.flag.Name] = f.flag.Value.String()
			if slices.Contains(c.ignored, f.flag.Name) {
				values[f.flag.Name] = f.flag.DefValue
			}
		}
	}
	return values
}
