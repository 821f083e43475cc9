package jobflags

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/dataset"
)

// messagesColumn is the usual name of a column of conversations.
const messagesColumn = "messages"

// columnFlags defines a task without a task config.
type columnFlags struct {
	text          []string
	label, target string
	messages      string
	reading       flags.Dialect
	dialect       dataset.Dialect // dialect is the result of reading.
	flagNames     []string
	// needsHoldout is set if an ignored validation file would take the place of the holdout.
	needsHoldout bool
}

func (f *Flags) bindColumns() {
	c := &f.columns
	g := f.group("Columns (instead of a task)")
	g.Strings(&c.text, "text-column", "read the input from column `NAME`; may be repeated")
	g.String(&c.label, "label-column", "predict the labels in column `NAME`", oneColumn(&c.label))
	g.String(&c.target, "target-column", "generate the text in column `NAME`", oneColumn(&c.target))
	g.String(&c.messages, "messages-column", "learn the assistant's turns of the conversations in column `NAME`",
		cli.NotEmpty).DefaultText(messagesColumn + ", if the file has it")
	c.reading.Bind(g)
	c.flagNames = g.Names()
}

// oneColumn rejects a second answer column, which would otherwise replace the first.
func oneColumn(current *string) cli.Check[string] {
	return func(name string) error {
		if *current != "" && *current != name {
			return fmt.Errorf("the answer is already column %q; join several labels in one column", *current)
		}
		return nil
	}
}

func (f *Flags) hasColumns() bool { return slices.ContainsFunc(f.columns.flagNames, f.cmd.Changed) }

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
func (f *Flags) explain(err error, file string) error {
	c := f.columns
	names, _ := dataset.Columns(file, c.dialect) // err covers a file that cannot be read.
	kinds := append([]string{"label", "target", "messages"}, slices.Repeat([]string{"text"}, len(c.text))...)
	for i, name := range append([]string{c.label, c.target, c.messages}, c.text...) {
		outer, _, _ := strings.Cut(name, ".")
		if name != "" && names != nil && !slices.Contains(names, name) && !slices.Contains(names, outer) {
			return f.cmd.Usagef("--%s-column %s: %s; choose one, or set --columns if the file has no header, or "+
				"--delimiter if it has another separator", kinds[i], name, describeColumns(file, names))
		}
	}
	return flags.NameInError(err)
}

// ColumnTask defines the task of the column flags, for the flags of BindShared. It reports whether
// any is set. model names one of the models that will train on the task.
func (f *Flags) ColumnTask(ctx context.Context, model string, log *slog.Logger, w io.Writer) (bool, error) {
	if !f.hasColumns() && !dataset.IsDataFile(f.settings.Data) {
		return false, nil
	}
	f.settings.Model = model
	return true, f.inferTask(ctx, log, w)
}

// checkColumns validates the column flags, and selects the conversations of a file if there are no
// others.
func (f *Flags) checkColumns() error {
	c := &f.columns
	s := f.settings
	c.dialect = c.reading.Apply(f.cmd, dataset.Dialect{})

	answer := c.label + c.target
	isFile := dataset.IsDataFile(s.Data)
	switch {
	case f.cmd.Changed("task") || f.cmd.Changed("tasks"):
		return f.cmd.Usagef("--task cannot be combined with column flags; set the columns in the task config")
	case s.Data == "":
		return f.cmd.Usagef("--data is missing; pass the file that has these columns")
	case isFile && cli.ExistingFile(s.Data) != nil:
		return f.cmd.Usagef("--data %s: no such file; pass the path of the training file", s.Data)
	case c.messages != "" && len(c.text)+len(answer) > 0:
		return f.cmd.Usagef("--messages-column holds both the input and the answer; omit the other column flags")
	case c.label != "" && c.target != "":
		return f.cmd.Usagef("pass --label-column to classify or --target-column to generate text, but not both")
	case c.messages == "" && (len(c.text) == 0 || answer == ""):
		const remedy = "pass --text-column NAME, and --label-column NAME to classify or --target-column NAME to " +
			"generate text"
		file := trainingFile(s.Data)
		if file == "" {
			return f.cmd.Usagef(remedy)
		}

		names, err := dataset.Columns(file, c.dialect)
		if err != nil {
			return f.explain(err, file)
		}
		if len(c.text)+len(answer) > 0 || !slices.Contains(names, messagesColumn) {
			return f.cmd.Usagef("%s; %s", describeColumns(file, names), remedy)
		}
		c.messages = messagesColumn
	}

	switch {
	case s.Model == "" && c.messages != "":
		return f.cmd.Usagef("--model is missing; pass a chat model, such as HuggingFaceTB/SmolLM2-135M-Instruct")
	case s.Model == "" && c.label == "":
		return f.cmd.Usagef("--model is missing; pass a model that generates text, such as google/flan-t5-small")
	case slices.Contains(c.text, answer):
		return f.cmd.Usagef("column %q is both an input and the answer; choose different columns", answer)
	case strings.ContainsAny(strings.Join(c.text, "")+c.messages, "{}"):
		return f.cmd.Usagef("an input column needs a name without braces; rename the column")
	}

	return nil
}

// inferTask builds the task config from the column flags and the training data.
func (f *Flags) inferTask(ctx context.Context, log *slog.Logger, w io.Writer) error {
	if err := f.checkColumns(); err != nil {
		return err
	}

	c, s := f.columns, f.settings
	d := dataset.TaskConfig{
		Name: dataset.Custom, Answer: c.label + c.target, Messages: c.messages, Dialect: c.dialect,
	}

	var parts []string
	for _, name := range c.text {
		parts = append(parts, name+": {"+name+"}")
	}

	d.Source = strings.Join(parts, " ")
	if len(parts) == 1 {
		d.Source = "{" + c.text[0] + "}"
	}

	file := ""
	if dataset.IsDataFile(s.Data) {
		s.Data, file = filepath.Dir(s.Data), filepath.Base(s.Data)
	}
	dir, err := models.FindData(ctx, s.Data, []string{d.Name}, log, w)
	if err != nil {
		return err
	}

	fsys, err := dataset.OpenDir(dir)
	if err != nil {
		return err
	}

	d, err = dataset.InferConfig(fsys, d, dataset.Inference{
		File: file, Classify: c.label != "", HasVal: s.ValData != "", Logger: log,
	})
	if err != nil {
		return f.explain(err, trainingFile(filepath.Join(dir, file)))
	}

	s.Task = d.Name
	s.TaskConfigs = []dataset.TaskConfig{d}
	if s.Model == "" {
		s.Model, err = chooseEncoder(fsys, d, log)
	}
	if err != nil || !d.Holdout {
		return err
	}

	d.Holdout = false
	task, err := dataset.NewTask(d)
	if err != nil {
		return err
	}

	found, err := dataset.HasSplit(fsys, task, "val")
	f.columns.needsHoldout = found || err != nil
	return nil
}
