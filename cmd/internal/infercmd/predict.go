package infercmd

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/term"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/cmd/internal/jobflags"
	"github.com/dptune/dpt/cmd/internal/models"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/pipeline"
)

// predictFlags are the flags of dpt predict.
type predictFlags struct {
	pipelineFlags
	task       string
	template   string
	format     string
	showSource bool
	search     generationFlags
	fields     map[string]*string // of the task, each with a flag of its name
}

// Predict returns the "dpt predict" command.
func Predict() *cli.Command {
	f := predictFlags{format: "jsonl", fields: map[string]*string{}}
	cmd := cli.NewCommand("dpt predict", "--model DIR --prompt FILE [--FIELD TEXT ...] [< inputs.jsonl]",
		"Answers what the flags ask, or each line of standard input, in the same order. A line is a JSON string, or "+
			`an object with the string "source": what the model reads, and the answer is its output as a JSON `+
			"string. Or it is an object with the fields of the prompt's task, which is asked as in training; where "+
			"the task has labels, the answer is an object with the most probable one and the probabilities of all.")
	cmd.Short = "Predict labels or generate text"
	cmd.Notes = "With --task, or a prompt that names its task, each field of the task is a flag: --premise TEXT and " +
		"--hypothesis TEXT for cb. On a terminal the command asks for the fields one by one.\n\n" +
		"With --format csv or tsv the first line names the fields, and the rows come back with the columns label and " +
		"probability, or output.\n\n" +
		"Without --prompt the model answers unprompted."
	cmd.Examples = []cli.Example{
		{Command: `dpt predict --model ./t5-large --prompt runs/cb/prompt.safetensors --premise "It rains." ` +
			`--hypothesis "It is wet."`},
		{Command: "dpt predict --model ./t5-large --prompt runs/cb/adapter --format csv < rows.csv > answers.csv"},
		{Command: `echo '"is the sky blue?"' | dpt predict --model ./t5-large --prompt runs/r1/prompt.safetensors`},
	}
	f.bind(cmd)
	g := cmd.Group("Task")
	g.String(&f.task, "task", "one of "+strings.Join(dataset.Tasks(), ", ")+", or FILE.toml that describes another: `TASK`",
		jobflags.CheckTasks).DefaultText("the prompt's own record")
	g.String(&f.template, "template", "how a row becomes text, `NAME`: dpt, t5, or one of the task's description").
		DefaultText("the prompt's own record, else dpt")
	g = cmd.Group("Input and output")
	g.Choice(&f.format, "format", "of standard input and output", "jsonl", "csv", "tsv")
	g.Bool(&f.showSource, "show-source", "show what the model reads, too")
	f.bindLengths(cmd)
	f.search.bind(cmd)
	var schema *pipeline.Schema
	var schemaErr error
	cmd.DynamicFlags = func(args []string) error {
		if schema, schemaErr = f.bindFields(cmd, args); schemaErr != nil && flagValue(args, "prompt") != "" {
			return fmt.Errorf("read the fields of the prompt's task: %w", schemaErr)
		}
		return nil
	}
	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.check(cmd); err != nil {
			return err
		}
		search, err := f.search.search(cmd)
		if err != nil {
			return err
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
		if row := f.givenFields(cmd); row != nil {
			return p.predictRow(ctx, row)
		}
		if f.format != "jsonl" {
			return p.predictTable(ctx, std.In, f.format)
		}
		if in, ok := std.In.(*os.File); ok && term.IsTerminal(int(in.Fd())) {
			return p.interact(ctx, std)
		}
		return p.predictLines(ctx, newLineReader(ctx, "standard input", std.In))
	}
	return cmd
}

// bindFields adds a flag for each field of the task that --task or the prompt names. It looks for
// these in args before they are parsed. An error about them counts only if the flags are
// well-formed.
func (f *predictFlags) bindFields(cmd *cli.Command, args []string) (*pipeline.Schema, error) {
	schema, err := loadSchema(flagValue(args, "prompt"), flagValue(args, "task"), flagValue(args, "template"))
	if err != nil {
		return nil, err
	}
	for _, name := range schema.Fields {
		if cmd.Has(name) || strings.ContainsAny(name, " =") || strings.HasPrefix(name, "-") {
			continue // JSON has the field, and the terminal asks for it
		}
		value := new(string)
		f.fields[name] = value
		cmd.Group("Fields of task "+schema.Task.Name()).String(value, name, "`TEXT` of the field").DefaultText("none")
	}
	return schema, nil
}

// flagValue is the last value of a flag in arguments that are not parsed yet; "" if it has none.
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

// loadSchema is how a prompt is asked for a task in a template; what is "" is the prompt's own.
func loadSchema(prompt, task, template string) (*pipeline.Schema, error) {
	var metadata map[string]string
	if prompt != "" && models.CheckPrompt(prompt) == nil {
		p, err := checkpoint.ReadPrompt(prompt)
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
			tasks = tasks[i:] // as the prompt was trained
		} else if list, err := jobflags.ReadTasks(task); err != nil {
			return nil, fmt.Errorf("--task: %w", err)
		} else if tasks, err = list.List(); err != nil {
			return nil, fmt.Errorf("--task: %w", err)
		}
	}
	if len(tasks) == 0 {
		return nil, errors.New("--template without a task, want --task, or a prompt that names its task")
	}
	if template != "" {
		own = dataset.Template(template)
	}
	return pipeline.NewSchema(tasks[0], own)
}

// givenFields are the fields that flags give; nil if there are none.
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

// predictor answers questions.
type predictor struct {
	*pipeline.Pipeline
	showSource bool // show them
	out        io.Writer
}

// write writes answers as JSON, a line each.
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

// predictRow answers one row of texts.
func (p *predictor) predictRow(ctx context.Context, row map[string]string) error {
	input, err := p.Row(row)
	if err != nil {
		return err
	}
	predictions, err := p.Predict(ctx, input)
	if err != nil {
		return err
	}
	return p.write([]*pipeline.Input{input}, predictions)
}

// predictLines answers in batches: as many lines as have arrived, up to a bound. So a file goes
// through at full speed, and a program that writes line by line gets each answer at once.
func (p *predictor) predictLines(ctx context.Context, in *lineReader) error {
	var inputs []*pipeline.Input
	tokens, pre := 0, p.Preprocessor()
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
		inputs, tokens = inputs[:0], 0
		return err
	}
	for {
		line, err := in.next()
		if err == io.EOF {
			return flush()
		} else if err != nil {
			return err
		}
		input, err := pre.ParseInput(p.Schema(), line)
		if err != nil {
			err = in.errorf("%w", err)
			// Answer the good lines before the bad one first. Their own errors must not count the
			// bad one.
			in.number--
			return errors.Join(flush(), err)
		}
		inputs = append(inputs, input)
		tokens += p.Prompt().Length + input.Tokens() + pre.MaxTarget
		if len(inputs) >= maxBatchSize || tokens >= maxBatchTokens || in.wouldBlock() {
			if err := flush(); err != nil {
				return err
			}
		}
	}
}
