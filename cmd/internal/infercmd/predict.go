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
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/checkpoint"
	"github.com/dptune/dpt/model/pipeline"
)

// predictFlags are the flags of dpt predict.
type predictFlags struct {
	backboneFlags
	task       string
	template   string
	format     string
	showSource bool
	maxSource  int
	maxTarget  int
	search     searchFlags
	fields     map[string]*string // of the task, each with a flag of its name
}

// Predict returns the "dpt predict" command.
func Predict() *cli.Command {
	f := predictFlags{format: "jsonl", maxSource: 256, maxTarget: 128, fields: map[string]*string{}}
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
	g = cmd.Group("Lengths")
	g.Int(&f.maxSource, "max-source-length", "cut sources to `N` tokens, </s> included; 0 does not cut", cli.AtLeast(0))
	g.Int(&f.maxTarget, "max-target-length", "stop after `N` tokens", cli.AtLeast(1))
	f.search.bind(cmd)
	var form *pipeline.Schema
	var unreadable error
	cmd.DynamicFlags = func(args []string) error {
		if form, unreadable = f.bindFields(cmd, args); unreadable != nil && flagValue(args, "prompt") != "" {
			return fmt.Errorf("read the fields of the prompt's task: %w", unreadable)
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
		if unreadable != nil {
			return unreadable
		}
		b, err := f.open(ctx, std.Err)
		if err != nil {
			return err
		}
		defer func() { _ = b.Close() }()
		p := &predictor{
			backbone: b,
			asker:    pipeline.Preprocessor{Tokenizer: b.tok, MaxSource: f.maxSource, MaxTarget: f.maxTarget, Search: search},
			form:     form,
			sources:  f.showSource,
			out:      std.Out,
		}
		if row := f.givenFields(cmd); row != nil {
			return p.answerRow(row)
		}
		if f.format != "jsonl" {
			return p.answerTable(ctx, std.In, f.format)
		}
		if in, ok := std.In.(*os.File); ok && term.IsTerminal(int(in.Fd())) {
			return p.converse(ctx, std)
		}
		return p.answerLines(ctx, newLineReader(ctx, "standard input", std.In))
	}
	return cmd
}

// bindFields adds a flag for each field of the task that --task or the prompt names. It looks for
// these in args before they are parsed. An error about them counts only if the flags are
// well-formed.
func (f *predictFlags) bindFields(cmd *cli.Command, args []string) (*pipeline.Schema, error) {
	form, err := formOf(flagValue(args, "prompt"), flagValue(args, "task"), flagValue(args, "template"))
	if err != nil {
		return nil, err
	}
	for _, name := range form.Fields {
		if cmd.Has(name) || strings.ContainsAny(name, " =") || strings.HasPrefix(name, "-") {
			continue // JSON has the field, and the terminal asks for it
		}
		value := new(string)
		f.fields[name] = value
		cmd.Group("Fields of task "+form.Task.Name()).String(value, name, "`TEXT` of the field").DefaultText("none")
	}
	return form, nil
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

// formOf is how a prompt is asked for a task in a template; what is "" is the prompt's own.
func formOf(prompt, task, template string) (*pipeline.Schema, error) {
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
	backbone *backbone
	asker    pipeline.Preprocessor
	form     *pipeline.Schema
	sources  bool // show them
	out      io.Writer
}

// ask answers questions, in their order.
func (p *predictor) ask(questions []*pipeline.Input) ([]pipeline.Prediction, error) {
	queries := make([]model.Query, len(questions))
	for i, q := range questions {
		one := q.Query(nil)
		queries[i] = model.Query{Source: one.Source, Targets: one.Targets, MaxNew: one.MaxNew, Search: one.Search}
	}
	replies, err := p.backbone.Answer([][]float32{p.backbone.prompt.Embeddings}, queries)
	if err != nil {
		return nil, err
	}
	answers := make([]pipeline.Prediction, len(replies))
	for i, r := range replies {
		answers[i] = questions[i].Prediction(r)
	}
	return answers, nil
}

// write writes answers as JSON, a line each.
func (p *predictor) write(questions []*pipeline.Input, answers []pipeline.Prediction) error {
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	for i, a := range answers {
		var line any = a
		if p.sources {
			line = struct {
				Source string              `json:"source"`
				Answer pipeline.Prediction `json:"answer"`
			}{questions[i].Source, a}
		}
		if err := enc.Encode(line); err != nil {
			return err
		}
	}
	_, err := p.out.Write(out.Bytes())
	return err
}

// answerRow answers one row of texts.
func (p *predictor) answerRow(row map[string]string) error {
	q, err := p.asker.Row(p.form, dataset.TextRow(row))
	if err != nil {
		return err
	}
	answers, err := p.ask([]*pipeline.Input{q})
	if err != nil {
		return err
	}
	return p.write([]*pipeline.Input{q}, answers)
}

// answerLines answers in batches: as many lines as have arrived, up to a bound. So a file goes
// through at full speed, and a program that writes line by line gets each answer at once.
func (p *predictor) answerLines(ctx context.Context, in *lineReader) error {
	var questions []*pipeline.Input
	tokens := 0
	flush := func() error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if len(questions) == 0 {
			return nil
		}
		answers, err := p.ask(questions)
		if err != nil {
			return fmt.Errorf("%s: lines %d to %d: %w", in.name, in.number-len(questions)+1, in.number, err)
		}
		err = p.write(questions, answers)
		questions, tokens = questions[:0], 0
		return err
	}
	for {
		line, err := in.next()
		if err == io.EOF {
			return flush()
		} else if err != nil {
			return err
		}
		q, err := p.asker.ParseInput(p.form, line)
		if err != nil {
			err = in.errorf("%w", err)
			// Answer the good lines before the bad one first. Their own errors must not count the
			// bad one.
			in.number--
			return errors.Join(flush(), err)
		}
		questions = append(questions, q)
		tokens += p.backbone.prompt.Length + q.Tokens() + p.asker.MaxTarget
		if len(questions) >= passPairs || tokens >= passTokens || in.wouldBlock() {
			if err := flush(); err != nil {
				return err
			}
		}
	}
}
