package flags

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/coordinator/resolver"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
)

// columnFlags defines a task without a task config.
type columnFlags struct {
	resolver.Columns         // Completion is set only if the columns are recognized.
	reading          Dialect // reading determines Columns.Dialect.
	labelNames       string  // labelNames determines Columns.LabelNames.
	flagNames        []string
}

func (f *Job) bindColumns() {
	c := &f.columns
	g := f.group("Columns (instead of a task)")
	g.Strings(&c.Text, "text-column", "read the input from column `NAME`; may be repeated")
	g.String(&c.Label, "label-column", "predict the labels in column `NAME`", oneColumn(&c.Label))
	g.String(&c.labelNames, "label-names", "give comma-separated `NAMES` to labels that are numbers, in ascending "+
		"order", cli.NotEmpty).DefaultText("those in a Parquet file")
	g.String(&c.Target, "target-column", "generate the text in column `NAME`", oneColumn(&c.Target))
	BindTargetList(g, &c.TargetList)
	g.String(&c.Messages, "messages-column", "learn the assistant's turns of the conversations in column `NAME`",
		cli.NotEmpty).DefaultText("that of OpenAI's, ShareGPT's, TRL's or Alpaca's format")
	BindSplitColumn(g, &c.SplitColumn)
	c.reading.Bind(g)
	c.flagNames = g.Names()
}

// BindSplitColumn adds --split-column.
func BindSplitColumn(g *cli.Group, column *string) {
	g.String(column, "split-column", "divide the rows into train, val and test by column `NAME`, or by no column "+
		"if it is "+dataset.NoSplitColumn, cli.NotEmpty).DefaultText("detected")
}

// oneColumn rejects a second answer column, which would otherwise replace the first.
func oneColumn(current *string) cli.Check[string] {
	return func(name string) error {
		if *current != "" && *current != name {
			return fmt.Errorf("the answer is already column %q; join several labels in one column, or give each "+
				"reference its own row", *current)
		}
		return nil
	}
}

func (f *Job) hasColumns() bool { return slices.ContainsFunc(f.columns.flagNames, f.cmd.Changed) }

// trainingFile returns data if it is a data file, or else the first file in that directory that is
// named as a training split. It returns "" if there is none.
func trainingFile(data string) string {
	entries, err := os.ReadDir(data)
	if err != nil && dataset.IsDataFile(data) {
		return data
	}
	for _, e := range entries {
		if dataset.IsDataFile(e.Name()) && dataset.SplitOfFile(e.Name()) == "train" {
			return filepath.Join(data, e.Name())
		}
	}
	return ""
}

func describeColumns(file string, names []string) string {
	return fmt.Sprintf("%s has the columns %.40q", file, names[:min(len(names), 20)])
}

// explain makes an error in the training file name the flag that fixes it.
func (f *Job) explain(err error, file string) error {
	if fault.IsIO(err) {
		return err
	}
	if _, ok := errors.AsType[*dataset.DialectError](err); ok {
		return f.cmd.Usagef("%s", NameInError(err))
	}

	missing, ok := errors.AsType[*dataset.MissingColumnError](err)
	if !ok || file == "" {
		return fault.Permanent(NameInError(err))
	}
	outer, _, isPath := strings.Cut(missing.Name, ".")
	if isPath && slices.Contains(missing.Columns, outer) {
		return fault.Permanent(NameInError(err))
	}

	c := f.columns
	kinds := map[string]string{c.Label: "label", c.Target: "target", c.Messages: "messages"}
	remedy := "choose one"
	if missing.IsTable {
		remedy += ", or set --columns if the file has no header, or --delimiter if it has another separator, or " +
			"remove the lines above the header"
	} else {
		remedy += ", or add the column to every row"
	}
	return f.cmd.Usagef("--%s-column %s: %s; %s", cmp.Or(kinds[missing.Name], "text"), missing.Name,
		describeColumns(file, missing.Columns), remedy)
}

const columnsRemedy = "pass --text-column NAME, and --label-column NAME to classify or --target-column NAME to " +
	"generate text"

// checkColumns validates the column flags and returns the columns. Without any, it selects the
// conversations of a file.
func (f *Job) checkColumns(data string) (*resolver.Columns, error) {
	c := &f.columns
	c.Dialect = c.reading.Apply(f.cmd, dataset.Dialect{})
	c.LabelNames = SplitNames(c.labelNames)

	answer := c.Label + c.Target
	statErr := cli.ExistingFile(data)
	switch {
	case f.cmd.Changed("task"):
		return nil, f.cmd.Usagef("--task cannot be combined with column flags; set the columns in the task config")
	case data == "":
		return nil, f.cmd.Usagef("--data is missing; pass the file that has these columns")
	case dataset.IsDataFile(data) && fault.IsMissing(statErr):
		return nil, fault.Missing(f.cmd.Usagef("--data %s: no such file; pass the path of the training file", data))
	case dataset.IsDataFile(data) && statErr != nil, fault.IsIO(statErr):
		return nil, f.cmd.Usagef("--data %s: %v", data, statErr)
	case c.Messages != "" && (len(c.Text) > 0 || answer != ""):
		return nil, f.cmd.Usagef("--messages-column holds both the input and the answer; omit the other column flags")
	case c.Label != "" && c.Target != "":
		return nil, f.cmd.Usagef("pass --label-column to classify or --target-column to generate text, but not both")
	case c.LabelNames != nil && c.Label == "":
		return nil, f.cmd.Usagef("--label-names names the numbers in --label-column; pass that too, or omit it")
	case c.Messages == "" && (len(c.Text) == 0 || answer == ""):
		if err := f.selectMessagesColumn(data); err != nil {
			return nil, err
		}
	}

	switch {
	case slices.Contains(c.Text, answer):
		return nil, f.cmd.Usagef("column %q is both an input and the answer; choose different columns", answer)
	case strings.ContainsAny(strings.Join(c.Text, "")+c.Messages, "{}"):
		return nil, f.cmd.Usagef("an input column needs a name without braces; rename the column")
	}

	return new(c.Columns), nil
}

// selectMessagesColumn completes the column flags if none names a column and the training file has
// the usual columns of conversations. Otherwise, it returns an error that lists the file's columns.
func (f *Job) selectMessagesColumn(data string) error {
	c := &f.columns

	file := trainingFile(data)
	if file == "" {
		return f.cmd.Usagef(columnsRemedy)
	}
	names, err := dataset.Columns(file, c.Dialect)
	if err != nil {
		return f.explain(err, file)
	}

	namesColumn := len(c.Text) > 0 || c.Label != "" || c.Target != ""
	messages, completion := dataset.ConversationColumns(names)
	if namesColumn || messages == "" {
		return f.cmd.Usagef("%s; %s", describeColumns(file, names), columnsRemedy)
	}
	c.Messages = messages
	c.Completion = completion
	return nil
}
