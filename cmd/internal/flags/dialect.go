package flags

import (
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
)

// Dialect holds the flags that control how data files are read: --columns, --delimiter, --quoting,
// --quote and --encoding.
type Dialect struct {
	columns   string
	delimiter string
	quoting   string
	quote     string
	encoding  string
}

// Bind adds the flags of a command that reads training data.
func (f *Dialect) Bind(g *cli.Group) { f.bind(g) }

// BindOverrides adds the flags of a command that defaults to the options of training, apart from the
// columns and the encoding.
func (f *Dialect) BindOverrides(g *cli.Group) {
	for _, flag := range f.bind(g) {
		flag.DefaultText("as in training")
	}
}

// bind adds all flags, and returns those whose values a later command inherits.
func (f *Dialect) bind(g *cli.Group) []*cli.Flag {
	g.String(&f.columns, "columns", "assign comma-separated `NAMES` to the columns of a file without a header")
	inherited := []*cli.Flag{
		g.String(&f.delimiter, "delimiter", "split fields at `CHARACTER`").DefaultText("detected"),
		g.Choice(&f.quoting, "quoting", "parse quotes as in CSV, or literally", "csv", "none").
			DefaultText("csv, or detected for TSV"),
		g.String(&f.quote, "quote", "enclose fields in `CHARACTER`").DefaultText(`"`).Alias("quotechar"),
	}
	g.String(&f.encoding, "encoding", "decode text files from `ENCODING`").DefaultText("utf-8")
	return inherited
}

// Changed returns the names of the flags that are set.
func (f *Dialect) Changed(cmd *cli.Command) []string {
	var names []string
	for _, name := range []string{"columns", "delimiter", "quoting", "quote", "encoding"} {
		if cmd.Changed(name) {
			names = append(names, name)
		}
	}
	return names
}

// Apply returns base with the options that the flags set. An empty value restores the default.
func (f *Dialect) Apply(cmd *cli.Command, base dataset.Dialect) dataset.Dialect {
	// Literal quotes and a quote character exclude each other, so a flag also overrides the other.
	if f.quoting == "none" {
		base.Quote = ""
	}
	if f.quoting == "csv" && base.Borrowed {
		base.Quote = ""
	}
	if f.quote != "" && base.Quoting == "none" {
		base.Quoting = ""
	}

	if cmd.Changed("columns") {
		base.Columns = SplitNames(f.columns)
	}
	if cmd.Changed("delimiter") {
		base.Delimiter = strings.ReplaceAll(f.delimiter, `\t`, "\t")
	}
	if cmd.Changed("quoting") {
		base.Quoting = f.quoting
	}
	if cmd.Changed("quote") {
		base.Quote = f.quote
	}
	if cmd.Changed("encoding") {
		base.Encoding = f.encoding
	}

	return base
}

// SplitNames splits a comma-separated list. It returns nil for the empty string.
func SplitNames(list string) []string {
	if list == "" {
		return nil
	}

	names := strings.Split(list, ",")
	for i, name := range names {
		names[i] = strings.TrimSpace(name)
	}
	return names
}
