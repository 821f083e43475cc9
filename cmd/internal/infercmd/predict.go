package infercmd

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"golang.org/x/term"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/adapter"
	"github.com/dptune/dpt/model/pipeline"
)

type predictFlags struct {
	pipelineFlags
	task       string
	template   string
	format     string
	data       string
	showSource bool
	search     generationFlags
	fields     map[string]*string // values of the per-field flags
}

// Predict returns the "dpt predict" command.
func Predict() *cli.Command {
	f := predictFlags{format: "jsonl", fields: map[string]*string{}}
	cmd := cli.NewCommand("dpt predict", "[RUN [TEXT]] [--FIELD TEXT ...] [< inputs.jsonl]",
		"Run inference on the fields given as flags, or on each line of standard input. A line is an object with "+
			"the task's fields, or a JSON string if the task has at most one. If the task has labels, the result is "+
			"the most probable label and the probability of each label; otherwise it is the generated text. An "+
			`object with the string "source" bypasses the template.`)
	cmd.Short = "Predict labels or generate text"
	cmd.Notes = "Each field of the task is available as a flag, such as --premise and --hypothesis for cb. On a " +
		"terminal, the command prompts for the fields.\n\nWith --format csv or tsv, the header names the fields. " +
		"Rows are written back with label and probability columns, or an output column.\n\nWithout --adapter, the " +
		"base model is used on its own."
	cmd.Examples = []cli.Example{
		{Command: `dpt predict runs/cb --premise "It rains." --hypothesis "It is wet."`},
		{Command: "dpt predict runs/cb --format csv < rows.csv > answers.csv"},
		{Command: `echo '"is the sky blue?"' | dpt predict --model ./t5-large`},
	}
	cmd.MaxArgs = 2
	f.bind(cmd)
	g := cmd.Group("Task")
	g.String(&f.task, "task", "use `TASK`: "+strings.Join(dataset.Tasks(), ", ")+", or a task config FILE.toml",
		jobflags.CheckTasks).DefaultText("the adapter's task")
	g.String(&f.template, "template", "format rows with template `NAME`: dpt, t5, or one from the task config").
		DefaultText("the adapter's template, or dpt")
	g = cmd.Group("Input and output")
	g.String(&f.data, "data", "read the rows of `FILE`, in any format that training reads", cli.ExistingFile).
		DefaultText("standard input")
	g.Choice(&f.format, "format", "set the input and output format", "jsonl", "csv", "tsv")
	g.Bool(&f.showSource, "show-source", "include the encoder input in the output")
	f.bindLengths(cmd)
	f.search.bind(cmd)
	var schema *pipeline.Schema
	var schemaErr error
	cmd.DynamicFlags = func(args []string) error {
		if schema, schemaErr = f.bindFields(cmd, args); schemaErr != nil && flagValue(args, "task") == "" {
			return fmt.Errorf("read the fields of the adapter's task: %w", schemaErr)
		}
		return nil
	}
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(ctx, cmd, std.Err); err != nil {
			return err
		}
		search, err := f.search.search(cmd)
		if err != nil {
			return err
		}
		if schemaErr == nil { // bindFields saw only unparsed arguments.
			schema, schemaErr = loadSchema(f.adapter, f.task, f.template)
		}
		if schemaErr != nil {
			return schemaErr
		}
		pipe, err := f.open(ctx, pipeline.Config{Schema: schema, Generation: search}, std.Err)
		if err != nil {
			return err
		}
		defer pipe.Close()
		p := &predictor{Pipeline: pipe, showSource: f.showSource, out: std.Out}
		if f.data != "" {
			if len(cmd.Args()) == 2 || f.givenFields(cmd) != nil || f.format != "jsonl" {
				return cmd.Usagef("--data cannot be combined with TEXT, fields or --format; it prints JSON lines")
			}
			return p.predictFile(ctx, f.data)
		}
		if args := cmd.Args(); len(args) == 2 {
			if len(schema.Fields) > 1 {
				return cmd.Usagef("task %s has several fields; replace TEXT with --%s, or with JSON on standard input",
					schema.Task.Name(), strings.Join(schema.Fields, " and --"))
			}
			if f.givenFields(cmd) != nil {
				return cmd.Usagef("TEXT and --%s are mutually exclusive", schema.Fields[0])
			}
			return p.predictRow(ctx, map[string]string{cmp.Or(cmp.Or(schema.Fields...), "source"): args[1]})
		}
		if row := f.givenFields(cmd); row != nil {
			return p.predictRow(ctx, row)
		}
		if f.format != "jsonl" {
			return p.predictTable(ctx, std.In, f.format)
		}
		if in, ok := std.In.(*os.File); ok && term.IsTerminal(int(in.Fd())) {
			return p.interact(ctx, std)
		}
		in, err := schema.Task.Config().DecodeInput(std.In)
		if err != nil {
			return err
		}
		return p.predictLines(ctx, newLineReader(ctx, "standard input", in))
	}
	return cmd
}

// bindFields adds a flag for each task field. It must find the task in args before they are parsed.
func (f *predictFlags) bindFields(cmd *cli.Command, args []string) (*pipeline.Schema, error) {
	run := cmp.Or(flagValue(args, "adapter"), flagValue(args, "prompt"))
	if run == "" && len(args) > 0 && models.IsHubRun(args[0]) {
		run = args[0]
	}
	if run != "" {
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
		defer stop()
		var err error
		if run, err = models.FindRun(ctx, run, io.Discard); err != nil {
			return nil, err
		}
	}
	for _, arg := range args { // RUN is the first argument that names an adapter.
		if path := models.LocalRun(arg); run == "" && models.CheckAdapter(path) == nil {
			if _, err := adapter.Read(path); err == nil {
				run = path
			}
		}
	}
	schema, err := loadSchema(run, flagValue(args, "task"), flagValue(args, "template"))
	if err != nil {
		return nil, err
	}
	for _, name := range schema.Fields {
		if cmd.Has(name) || strings.ContainsAny(name, " =") || strings.HasPrefix(name, "-") {
			continue // The field can still be set through JSON or interactively.
		}
		value := new(string)
		f.fields[name] = value
		cmd.Group("Fields of task "+schema.Task.Name()).String(value, name, "set this "+
			"field to `TEXT`").DefaultText("none")
	}
	return schema, nil
}

// flagValue returns the last value of a flag in unparsed arguments, or "".
func flagValue(args []string, name string) (value string) {
	for i, a := range args {
		if a == "--" {
			break
		}
		if v, ok := strings.CutPrefix(a, "--"+name+"="); ok {
			value = v
		} else if a == "--"+name && i+1 < len(args) {
			value = args[i+1]
		}
	}
	return value
}

// loadSchema resolves the task and template. Empty values default to the adapter's metadata.
func loadSchema(run, task, template string) (*pipeline.Schema, error) {
	var metadata map[string]string
	if run != "" && models.CheckAdapter(run) == nil {
		p, err := adapter.Read(run)
		if err != nil {
			return nil, err
		}
		metadata = p.Metadata
	}
	if task == "" && template == "" {
		return pipeline.SchemaFromMetadata(metadata, "")
	}
	tasks, own, err := dataset.DescribedTasks(metadata)
	if err != nil {
		return nil, err
	}
	if task != "" {
		if i := slices.IndexFunc(tasks, func(t dataset.Task) bool { return t.Name() == task }); i >= 0 {
			tasks = tasks[i:] // Prefer the task config used in training.
		} else if list, err := jobflags.ReadTasks(task); err != nil {
			return nil, fmt.Errorf("--task: %w", err)
		} else if tasks, err = list.List(); err != nil {
			return nil, fmt.Errorf("--task: %w", err)
		}
	}
	if len(tasks) == 0 {
		return nil, errors.New("--template requires --task or an adapter that records its task")
	}
	if template != "" {
		own = dataset.Template(template)
	}
	return pipeline.NewSchema(tasks[0], own)
}

// givenFields returns the fields set by flags, or nil.
func (f *predictFlags) givenFields(cmd *cli.Command) map[string]string {
	var row map[string]string
	for name, value := range f.fields {
		if cmd.Changed(name) {
			if row == nil {
				row = map[string]string{}
			}
			row[name] = *value
		}
	}
	return row
}

// predictor reads inputs and writes predictions in the supported formats.
type predictor struct {
	*pipeline.Pipeline
	showSource bool
	out        io.Writer
}

// write prints predictions as JSON lines.
func (p *predictor) write(inputs []*pipeline.Input, predictions []pipeline.Prediction) error {
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	for i, a := range predictions {
		var line any = a
		if p.showSource {
			line = struct {
				Source string              `json:"source"`
				Answer pipeline.Prediction `json:"answer"`
			}{inputs[i].Source, a}
		}
		if err := enc.Encode(line); err != nil {
			return err
		}
	}
	_, err := p.out.Write(out.Bytes())
	return err
}

func (p *predictor) predictRow(ctx context.Context, row map[string]string) error {
	input, err := p.rowInput(row)
	if err != nil {
		return err
	}
	predictions, err := p.Predict(ctx, input)
	if err != nil {
		return err
	}
	return p.write([]*pipeline.Input{input}, predictions)
}

// predictLines batches the lines that are already available, which gives full throughput for files
// and low latency for interactive pipes.
func (p *predictor) predictLines(ctx context.Context, in *lineReader) error {
	var inputs []*pipeline.Input
	pre := p.Preprocessor()
	flush := func() error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if len(inputs) == 0 {
			return nil
		}
		predictions, err := p.Predict(ctx, inputs...)
		if err != nil {
			return fmt.Errorf("%s: lines %d to %d: %w", in.name, in.number-len(inputs)+1, in.number, err)
		}
		err = p.write(inputs, predictions)
		inputs = inputs[:0]
		return err
	}
	for {
		line, err := in.next()
		if err == io.EOF {
			return flush()
		} else if err != nil {
			return err
		}
		input, err := pre.ParseInput(p.Schema(), dataset.WithoutNaN(line))
		if err != nil {
			err = in.errorf("%w", err)
			// Flush the preceding valid lines, excluding the invalid one from their line range.
			in.number--
			return errors.Join(flush(), err)
		}
		inputs = append(inputs, input)
		if len(inputs) == pipeline.BatchSize || in.wouldBlock() {
			if err := flush(); err != nil {
				return err
			}
		}
	}
}
