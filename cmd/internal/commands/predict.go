package commands

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/flags"
	"github.com/dptune/dpt/coordinator/run"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/pipeline"
)

type predictOptions struct {
	pipelineFlags
	task         string
	template     string
	sourcePrefix string
	format       string
	data         string
	input        []string // input holds the argument TEXT or FILE, or is empty.
	showSource   bool
	search       generationFlags
	columns      columnFlags
	isRecorded   bool               // isRecorded is set if the task is one that the adapter records.
	isModelsTask bool               // isModelsTask is set if only --model has brought the task.
	itsRun       *run.Run           // itsRun is nil unless the adapter is in a run's directory.
	fields       map[string]*string // values of the per-field flags
}

// predictCommand returns the "dpt predict" command.
func predictCommand() *cli.Command {
	f := predictOptions{fields: map[string]*string{}}
	cmd := cli.NewCommand("dpt predict", "RUN [TEXT | FILE | DIR | -] [--FIELD TEXT ...]",
		"Predict labels or generate text for TEXT, for each row of a data file, or for each line of standard input. "+
			"A line is plain text, or a JSON object with the task's fields. A terminal shows the most probable "+
			"labels, and a pipe gets JSON lines.")
	cmd.Short = "Predict labels or generate text"
	cmd.Common = []string{
		"top-k", "format", "text-column", "max-target-length", "num-beams", "do-sample", "temperature", "model",
		"gpu",
	}
	cmd.Hint("", "pass one TEXT in quotes, or several on standard input")

	cmd.Notes = `A line may also be a JSON string. An object with the string "source" bypasses the template.` +
		"\n\nEach field of the task is available as a flag, such as --premise and --hypothesis for cb. On a " +
		"terminal, the command prompts for the fields.\n\nWith --format csv or tsv, the header names the fields. " +
		"Rows are written back with label and probability columns, or an output column. A cell that a " +
		"spreadsheet would run as a formula gets a leading apostrophe; JSON Lines is exact.\n\nWithout RUN, the " +
		"base model is used on its own; a fine-tuned or merged one keeps the input format of its training."

	cmd.Examples = []cli.Example{
		{Command: `dpt predict runs/support "Where is my card?"`},
		{Command: "dpt predict runs/support new.csv > predictions.jsonl"},
		{Command: "dpt predict runs/support --format csv < new.csv > labeled.csv"},
		{Command: `dpt predict runs/cb --premise "It rains." --hypothesis "It is wet."`},
	}

	cmd.MaxArgs = 2
	f.bind(cmd)
	g := cmd.Group("Task")
	g.String(&f.task, "task", "use `TASK`: "+strings.Join(dataset.Tasks(), ", ")+", or a task config FILE.toml",
		flags.CheckTasks, oneTask).DefaultText("the adapter's task").Complete(dataset.Tasks()...)
	g.String(&f.template, "template", "format rows with template `NAME`: dpt, t5, or one from the task config").
		DefaultText("the adapter's, or as in dpt train")
	flags.BindSourcePrefix(g, &f.sourcePrefix).DefaultText("the adapter's")
	g = cmd.Group("Input and output")
	g.String(&f.data, "data", "read the rows of `PATH`: a file in any format that training reads, or the test "+
		"split of a directory", existingOrDash).DefaultText("standard input")
	g.Choice(&f.format, "format", "read standard input in this format; text takes each line literally, jsonl "+
		"also prints JSON on a terminal, and csv and tsv print the rows with their predictions",
		"text", "jsonl", "csv", "tsv").DefaultText("text or JSON")
	f.columns.bindInputs(g)
	g.Bool(&f.showSource, "show-source", "include the encoder input in the output")
	f.columns.bindReading(cmd)
	f.bindLengths(cmd)
	f.search.bind(cmd, true)

	cmd.DynamicFlags = func(args []string) error {
		err := f.bindFields(cmd, args)
		if err != nil && flagValue(args, "task") == "" { // Parsing reports an invalid task.
			return fmt.Errorf("read the fields of the adapter's task: %w", err)
		}
		return nil
	}

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		var runArgs []string
		runArgs, f.input = splitArgs(cmd.Args(), f.adapter != "")
		if err := f.check(ctx, cmd, runArgs, std.Err); err != nil {
			return err
		}
		hasRun := f.adapter != ""
		if err := f.takeModelAsRun(ctx, cmd, std.Err); err != nil {
			return err
		}
		f.isModelsTask = !hasRun && f.adapter != ""
		schema, err := f.loadSchema(ctx, cmd, std.Err)
		if err != nil {
			return err
		}
		return f.run(ctx, cmd, schema, std)
	}

	return cmd
}

// oneTask rejects a list of tasks, because a row does not say to which of them it belongs.
func oneTask(name string) error {
	if strings.Contains(name, ",") {
		return errors.New("want one task; run the command once for each")
	}
	return nil
}

// splitArgs separates RUN from the input. With --adapter, a single argument is the input, unless it is
// the directory of a second RUN, which is refused as one.
func splitArgs(args []string, hasAdapter bool) (run, input []string) {
	isRun := func(path string) bool { return cli.ExistingDir(path) == nil && flags.CheckRun(path) == nil }
	if len(args) == 0 || hasAdapter && len(args) == 1 && !isRun(args[0]) {
		return nil, args
	}
	return args[:1], args[1:]
}

// run predicts the input that the arguments select.
func (f *predictOptions) run(ctx context.Context, cmd *cli.Command, schema *pipeline.Schema, std cli.IO) error {
	search, err := f.search.search(cmd, schema.Labels != nil)
	if err != nil {
		return err
	}

	if f.columns.Text != nil {
		task, err := f.columns.rename(cmd, schema.Task, schema.Template)
		if err != nil {
			return err
		}
		schema, err = pipeline.NewSchema(task, schema.Template)
		if err != nil {
			return err
		}
	}

	row, err := f.resolveInput(cmd, schema)
	if err != nil {
		return err
	}

	task, err := f.findRows(schema.Task, cli.DefaultLog().Logger(std.Err))
	if err != nil {
		return err
	}
	reading := task.Config()
	reading.Dialect, err = f.columns.dialect(cmd, task)
	if err != nil {
		return err
	}

	kind := f.inputKind(row, schema, reading.Dialect, std.In)
	if kind == lineStream && f.data != "" && f.format == "" {
		if err := checkNoTable(f.data, schema.Task, reading.Dialect, cli.DefaultLog().Logger(std.Err)); err != nil {
			return err
		}
	}
	for _, name := range f.columns.reading.Changed(cmd) {
		if !kind.uses(name) {
			return cmd.Usagef("--%s has no effect on this input; omit it, or pass a data file or --format csv", name)
		}
	}
	if kind == fileOfRows {
		if err := f.columns.checkFile(cmd, f.data); err != nil {
			return err
		}
	}

	pipe, err := f.open(ctx, pipeline.Config{Schema: schema, Generation: search}, std.Err)
	if err != nil {
		return err
	}
	defer pipe.Close()
	if f.adapter != "" && f.task == "" && f.sourcePrefix == "" {
		pipe.Adapter().WarnIfTaskless(cli.DefaultLog().Logger(std.Err), f.adapter)
	}

	p := &predictor{
		Pipeline:   pipe,
		showSource: f.showSource,
		format:     f.format,
		readable:   cli.IsTerminal(std.Out) && f.format != "jsonl",
		single:     kind == oneRow,
		out:        std.Out,
		stderr:     std.Err,
		reading:    reading,
		named:      cmd.Changed("columns"),

		isModelsTask: f.isModelsTask,
	}

	if cmd.Changed("top-k") && search.TopK == nil {
		p.top = &f.search.TopK
	}

	switch kind {
	case oneRow:
		return p.predictRow(ctx, row)
	case fileOfRows:
		return p.predictFile(ctx, f.data)
	case typedInput:
		return p.interact(ctx, std)
	}

	name := "standard input"
	in := std.In
	if f.data != "" {
		file, err := dataset.OpenDecompressed(f.data)
		if err != nil {
			return explainDataError(err)
		}
		defer file.Close()
		name = f.data
		in = file
	}

	if kind == tableStream {
		return p.predictTable(ctx, name, in)
	}

	lines, err := openLineReader(ctx, name, in, reading.Dialect)
	if err != nil {
		return err
	}
	return p.predictLines(ctx, lines)
}
