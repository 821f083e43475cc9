package infercmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/pipeline"
)

// converse asks a person on a terminal for the fields of the task, or for a text, and answers,
// until the input ends.
func (p *predictor) converse(ctx context.Context, std cli.IO) error {
	in := newLineReader(ctx, "standard input", std.In)
	fields := p.form.Fields
	if len(fields) == 0 {
		fields = []string{"source"}
	}
	if _, err := fmt.Fprintf(std.Err, "%s. Ctrl-D ends.\n", p.about()); err != nil {
		return err
	}
	for {
		row := map[string]string{}
		for _, name := range fields {
			if _, err := fmt.Fprintf(std.Err, "%s: ", name); err != nil {
				return err
			}
			line, err := in.next()
			if errors.Is(err, io.EOF) {
				_, err := fmt.Fprintln(std.Err)
				return err
			} else if err != nil {
				return err
			}
			row[name] = string(line)
		}
		text, err := p.say(row)
		if err != nil {
			text = "error: " + err.Error() // the next question may be a better one
		}
		if _, err := fmt.Fprintf(p.out, "%s\n\n", text); err != nil {
			return err
		}
	}
}

// about says what the command asks.
func (p *predictor) about() string {
	if task := p.form.Task.Name(); task != "" {
		return "Task " + task
	}
	return "The prompt names no task: the source is what the model reads"
}

// say answers a row for a person.
func (p *predictor) say(row map[string]string) (string, error) {
	q := p.asker.Text(row["source"])
	if p.form.Task != (dataset.Task{}) {
		var err error
		if q, err = p.asker.Row(p.form, dataset.TextRow(row)); err != nil {
			return "", err
		}
	}
	answers, err := p.ask([]*pipeline.Input{q})
	if err != nil {
		return "", err
	}
	a := answers[0]
	text := "-> " + a.Text
	if a.Probabilities != nil {
		var all []string
		for _, l := range a.Probabilities {
			all = append(all, fmt.Sprintf("%s %.1f%%", l.Label, 100*l.Value))
		}
		text = fmt.Sprintf("-> %s  (%s)", a.Label, strings.Join(all, ", "))
	}
	if p.sources {
		text = "source: " + q.Source + "\n" + text
	}
	return text, nil
}
