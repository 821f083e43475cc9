package infercmd

import (
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/pipeline"
)

// columnFlags maps the fields of an adapter's task to the columns of a file that names them
// differently.
type columnFlags struct {
	text   []string
	answer string
}

func (f *columnFlags) bindInputs(g *cli.Group) {
	g.Strings(&f.text, "text-column", "read the input from column `NAME`; repeat it for several inputs, in the order "+
		"of training", cli.NotEmpty).DefaultText("as in training")
}

func (f *columnFlags) bindAnswer(g *cli.Group) {
	g.String(&f.answer, "label-column", "read the labels or references from column `NAME`", cli.NotEmpty).
		DefaultText("as in training").Alias("target-column")
}

// rename returns the task with the flags' columns.
func (f *columnFlags) rename(cmd *cli.Command, task dataset.Task, template dataset.Template) (dataset.Task, error) {
	if f.text == nil && f.answer == "" {
		return task, nil
	}
	if task.Name() == "" || task.Embedded() {
		return task, cmd.Usagef("column flags apply only to an adapter of a custom task; rename the columns")
	}

	fields, err := task.Fields(template)
	if err != nil {
		return task, err
	}
	if f.text != nil && len(f.text) != len(fields) {
		return task, cmd.Usagef("pass --text-column once for each input: %s", strings.Join(fields, ", "))
	}

	task, err = task.WithColumns(fields[:len(f.text)], f.text, f.answer)
	if err != nil {
		return task, cmd.Usagef("%s", err)
	}
	return task, nil
}

// dialectAdvice matches the advice of package dataset to set an option that only training has.
var dialectAdvice = regexp.MustCompile(`; set (encoding|quote|quoting|columns) .*`)

// explain adds the remedy to an error in a data file, which may be nil.
func (f *columnFlags) explain(err error) error {
	switch {
	case err == nil:
	case strings.Contains(err.Error(), `" is missing`):
		return fmt.Errorf("%w; if the columns have other names than in training, pass --text-column", err)
	case dialectAdvice.MatchString(err.Error()):
		return errors.New(dialectAdvice.ReplaceAllString(err.Error(),
			"; convert the file to the format and encoding of the training data, or to JSON objects in UTF-8"))
	}
	return err
}

// warnIfHeaderless reports a table that is read by position, as the training data was, because a
// header with other names cannot be told from a row.
func warnIfHeaderless(path string, schema *pipeline.Schema, stderr io.Writer) {
	dialect := schema.Task.Config().Dialect
	positions := dialect.Columns
	if positions == nil {
		return
	}
	dialect.Columns = nil
	header, _ := dataset.Columns(path, dialect) // Reading the rows reports any error.
	if slices.ContainsFunc(schema.Fields, func(field string) bool { return !slices.Contains(header, field) }) {
		cli.DefaultLog().Logger(stderr).Warn("reading the file without a header, as in training; if it has one, "+
			"pass --text-column", "file", path, "columns", strings.Join(positions, ","))
	}
}
