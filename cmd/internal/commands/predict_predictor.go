package commands

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/pipeline"
)

// predictor reads inputs and writes predictions in the supported formats.
type predictor struct {
	*pipeline.Pipeline
	showSource bool
	format     string
	readable   bool // readable selects output for a terminal instead of JSON.
	single     bool // single is set if the user has just typed the input, so that it needs no echo.
	top        *int // top, if set, is the number of labels to print; 0 means all.
	out        io.Writer
	stderr     io.Writer
	reading    dataset.TaskConfig // reading is the task's config with the flags' reading options.
	named      bool               // named is set if --columns names the columns.

	isModelsTask   bool // isModelsTask is set if only --model has brought the task.
	warnedOfPrefix bool
	warnedOfTab    bool
}

// Predict is like that of the pipeline, but notices inputs that already have the task's prefix. A script that
// names only a model cannot know that dpt adds one, so there it is an error.
func (p *predictor) Predict(ctx context.Context, inputs ...*pipeline.Input) ([]pipeline.Prediction, error) {
	prefix := p.Schema().Task.Prefix(p.Schema().Template)
	repeats := func(input *pipeline.Input) bool { return prefix.IsRepeatedIn(input.Source) }
	if !p.warnedOfPrefix && slices.ContainsFunc(inputs, repeats) {
		if p.isModelsTask {
			return nil, fault.Permanent(fmt.Errorf(`an input already starts with the prefix %q of the model's task; `+
				`remove it, or pass --source-prefix "" to send each input as it is`, prefix))
		}
		p.warnedOfPrefix = true
		cli.DefaultLog().Logger(p.stderr).Warn(dataset.RepeatedPrefix, "prefix", string(prefix))
	}
	return p.Pipeline.Predict(ctx, inputs...)
}

// shownLabels is the default number of labels on a terminal.
const shownLabels = 5

// render formats a prediction for a terminal.
func (p *predictor) render(input *pipeline.Input, a pipeline.Prediction) string {
	var b strings.Builder
	indent := ""
	k := max(shownLabels, len(a.Labels))

	if p.showSource {
		fmt.Fprintf(&b, "source: %s\n", input.Source)
	} else {
		text := strings.Join(strings.Fields(input.Source), " ")
		if !p.single {
			if short := fmt.Sprintf("%.96s", text); short != text {
				text = short + "…"
			}
			fmt.Fprintln(&b, text)
			indent = "  "
		}
	}

	if a.Probabilities == nil {
		return b.String() + indent + a.Text + "\n"
	}
	if p.top != nil {
		k = *p.top
	}

	for _, label := range a.Top(k) {
		chosen := ""
		if slices.Contains(a.Labels, label.Label) {
			chosen = " (predicted)"
		}
		fmt.Fprintf(&b, "%s%5.1f%%  %s%s\n", indent, 100*label.Value, label.Label, chosen)
	}

	return b.String()
}

// write prints predictions for a terminal or as JSON lines.
func (p *predictor) write(inputs []*pipeline.Input, predictions []pipeline.Prediction) error {
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)

	for i, a := range predictions {
		if p.readable {
			out.WriteString(p.render(inputs[i], a))
			continue
		}
		if p.top != nil && a.Probabilities != nil {
			a.Probabilities = a.Top(*p.top)
		}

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

// parseLine reads a line of JSON or of plain text. Unless the user chose the format, it rejects
// lines that suggest another one, because they would otherwise get a plausible prediction.
func (p *predictor) parseLine(line []byte, number int) (*pipeline.Input, error) {
	pre := p.Preprocessor()
	fields := fieldsOf(p.Schema())
	text := strings.TrimSpace(string(line))
	isString := strings.HasPrefix(text, `"`) && json.Valid(line)
	startsArray := text == "[" || strings.HasPrefix(text, "[{") || strings.HasPrefix(text, `["`)

	if err := dataset.CheckText(line); err != nil {
		return nil, err
	}

	switch {
	case p.format == "jsonl", p.format == "" && isString:
		return pre.ParseInput(p.Schema(), dataset.WithoutNaN(line))
	case p.format == "" && strings.HasPrefix(text, "{"):
		input, err := pre.ParseInput(p.Schema(), dataset.WithoutNaN(line))
		if err != nil && !json.Valid(dataset.WithoutNaN(line)) {
			err = fmt.Errorf("%w; if the line is plain text, pass --format text", err)
		}
		return input, err
	case p.format == "" && startsArray:
		return nil, errors.New("the line starts a JSON array; pass the file as an argument, or else --format text")
	case p.format == "" && dataset.IsHeader(line, number, fields[0]):
		return nil, errors.New("the line looks like a header; pass --format csv or tsv, or --format text if it is not")
	case len(fields) > 1:
		return nil, fmt.Errorf("found plain text, want a JSON object with the fields %s, or --format csv",
			strings.Join(fields, ", "))
	}

	if p.format == "" && !p.warnedOfTab && strings.Contains(text, "\t") {
		p.warnedOfTab = true
		cli.DefaultLog().Logger(p.stderr).Warn("a line with a tab is read as one text; for a table, pass "+
			"--format tsv, or else --format text", "line", number)
	}
	return p.rowInput(map[string]string{fields[0]: string(line)})
}

// remarks finds the code fences and comments that come with copied JSON Lines. Their predictions would
// shift all later ones. Among plain texts, such a line may well be a text, like one with a hashtag.
type remarks struct {
	first              int // first is the number of the first such line, or 0.
	hasObject, hasText bool
}

var remarkStart = regexp.MustCompile("^(```|~~~|#|//|/\\*|<!--)")

// add records a trimmed line, and reports whether the lines so far are JSON objects apart from remarks.
func (r *remarks) add(line []byte, number int) (found bool) {
	switch {
	case r.hasText:
	case line[0] == '{':
		r.hasObject = true
	case remarkStart.Match(line):
		r.first = cmp.Or(r.first, number)
	case line[0] != '"' || !json.Valid(line):
		r.hasText = true
	}
	return r.first > 0 && r.hasObject && !r.hasText
}

// predictLines fills each batch unless the input pauses, which gives full throughput for files and
// pipes, and low latency for a person or a program that waits for each answer.
func (p *predictor) predictLines(ctx context.Context, in *lineReader) error {
	var inputs []*pipeline.Input
	var first, last int // These are the numbers of their lines.
	flush := func() error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if len(inputs) == 0 {
			return nil
		}

		predictions, err := p.Predict(ctx, inputs...)
		if err != nil {
			return fmt.Errorf("%s: lines %d to %d: %w", in.name, first, last, err)
		}

		err = p.write(inputs, predictions)
		inputs = inputs[:0]
		return err
	}

	var failure error
	in.source.OnPause = func() error {
		failure = flush()
		return failure
	}

	next := in.nextJSON
	if p.format == "text" {
		next = in.next
	}

	// Users join plain texts to their predictions by position, so a gap between those is ambiguous.
	emptyLine := 0
	var remarks remarks
	for {
		if len(inputs) == pipeline.BatchSize {
			if err := flush(); err != nil {
				return err
			}
		}

		line, err := next()
		switch {
		case failure != nil:
			return failure
		case errors.Is(err, io.EOF):
			return flush()
		case err != nil:
			return errors.Join(flush(), err)
		}

		text := bytes.TrimSpace(line)
		switch {
		case len(text) == 0 && p.format != "text":
			emptyLine = cmp.Or(emptyLine, in.number)
			continue
		case p.format == "" && remarks.add(text, in.number):
			if remarks.first < in.number {
				inputs = nil // They include the remark.
			}
			in.number = remarks.first
			err := in.errorf("found a comment or a code fence among JSON Lines; remove it, or write it as a " +
				"JSON string to predict it")
			return errors.Join(flush(), err)
		case emptyLine > 0 && p.format == "" && text[0] != '{':
			in.number = emptyLine
			err := in.errorf("the line is empty; remove it, or pass --format text to predict it too")
			return errors.Join(flush(), err)
		}
		emptyLine = 0

		input, err := p.parseLine(line, in.number)
		if err != nil {
			return errors.Join(flush(), in.errorf("%w", err))
		}
		if len(inputs) == 0 {
			first = in.number
		}
		inputs, last = append(inputs, input), in.number
	}
}
