package infercmd

import (
	"fmt"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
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
	if task, err = task.WithColumns(fields[:len(f.text)], f.text, f.answer); err != nil {
		return task, cmd.Usagef("%s", err)
	}
	return task, nil
}

// explain adds the remedy to an error, which may be nil, about a missing column.
func (f *columnFlags) explain(err error) error {
	if err != nil && strings.Contains(err.Error(), `" is missing`) {
		return fmt.Errorf("%w; if the columns have other names than in training, pass --text-column", err)
	}
	return err
}
