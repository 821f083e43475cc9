package infercmd

import (
	"cmp"
	"context"
	"encoding/csv"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/model/pipeline"
)

// predictTable copies a CSV or TSV file with a header, appending prediction columns.
func (p *predictor) predictTable(ctx context.Context, name string, r io.Reader) error {
	in, err := p.reading.OpenTable(cli.ContextReader(ctx, r), p.format, fieldsOf(p.Schema()))
	if err != nil {
		return fmt.Errorf("%s: %w", name, explainDataError(err))
	}
	if in.Headerless {
		p.warnHeaderless(name)
	}

	out := csv.NewWriter(p.out)
	header := in.Columns
	out.Comma = in.Comma
	if header == nil {
		return fault.Permanent(fmt.Errorf("%s is empty, want a header line with the field names", name))
	}

	columns := []string{"output"}
	if p.Schema().Labels != nil {
		columns = []string{"label", "probability"}
	}
	if p.showSource {
		columns = append(columns, "source")
	}

	for i := range columns {
		for slices.Contains(header, columns[i]) {
			columns[i] = "predicted_" + columns[i]
		}
	}

	if err := out.Write(slices.Concat(header, columns)); err != nil {
		return err
	}

	for {
		var rows [][]string
		var inputs []*pipeline.Input
		for len(rows) < pipeline.BatchSize {
			row, err := in.Read()
			if errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				err = fmt.Errorf("%s: line %d: %w", name, in.Line(), explainDataError(err))
				return errors.Join(p.writeRecords(ctx, out, rows, inputs), err)
			}

			fields := map[string]string{}
			for i, name := range header {
				fields[name] = row[i]
			}

			input, err := p.rowInput(fields)
			if err != nil {
				err = fmt.Errorf("%s: line %d: %w", name, in.Line(), explainDataError(err))
				return errors.Join(p.writeRecords(ctx, out, rows, inputs), err)
			}

			rows = append(rows, row)
			inputs = append(inputs, input)
		}

		if len(rows) == 0 {
			out.Flush()
			return out.Error()
		}
		if err := p.writeRecords(ctx, out, rows, inputs); err != nil {
			return err
		}
	}
}

// predictFile predicts each row of a data file.
func (p *predictor) predictFile(ctx context.Context, path string) error {
	schema := p.Schema()
	pre := p.Preprocessor()
	if schema.Fields == nil {
		pairs, _ := dataset.Lookup(dataset.Pairs) // Its template is the field "source".
		schema, _ = pipeline.NewSchema(pairs, dataset.DPT)
	}

	file, err := p.reading.OpenRows(path, schema.Fields)
	if err != nil {
		return explainDataError(err)
	}
	defer file.Close()
	if file.Headerless() {
		p.warnHeaderless(path)
	}

	var inputs []*pipeline.Input
	flush := func() error {
		batch := inputs
		inputs = nil
		predictions, err := p.Predict(ctx, batch...)
		return cmp.Or(err, p.write(batch, predictions))
	}

	var predictErr error // Unlike an error of the data, it may be transient.
	err = file.Each(func(row dataset.Row) error {
		questions, err := pre.Questions(schema, row)
		if err != nil {
			return err
		}
		inputs = append(inputs, questions...)
		if len(inputs) < pipeline.BatchSize {
			return nil
		}
		predictErr = flush()
		return predictErr
	})
	if predictErr != nil {
		return err
	}

	return errors.Join(flush(), explainDataError(err))
}

// warnHeaderless reports a table that is read by position because the training data was. A header
// with other names cannot be told from a row.
func (p *predictor) warnHeaderless(name string) {
	if p.named {
		return
	}
	cli.DefaultLog().Logger(p.stderr).Warn("reading the file without a header, as in training; if it has one, "+
		"pass --text-column", "file", name, "columns", strings.Join(p.reading.Columns, ","))
}

// rowInput builds an input from the task's fields, or from the "source" field if there is no task.
func (p *predictor) rowInput(fields map[string]string) (*pipeline.Input, error) {
	for _, name := range fieldsOf(p.Schema()) {
		if !utf8.ValidString(fields[name]) {
			return nil, fmt.Errorf("field %q is not valid UTF-8; convert the input to UTF-8, or set --encoding "+
				"to read a file in another encoding", name)
		}
	}

	if p.Schema().Task == (dataset.Task{}) {
		source, ok := fields["source"]
		if !ok {
			return nil, errors.New(`found no column "source"; add it, or pass --task to use a task's columns`)
		}
		return p.Text(source), nil
	}

	return p.Row(fields)
}

// writeRecords runs inference on a batch and writes its rows.
func (p *predictor) writeRecords(
	ctx context.Context, out *csv.Writer, rows [][]string, inputs []*pipeline.Input,
) error {
	predictions, err := p.Predict(ctx, inputs...)
	if err != nil {
		return err
	}

	for i, a := range predictions {
		row := append(rows[i], a.Text)
		if a.Probabilities != nil {
			row = append(rows[i], a.Label, strconv.FormatFloat(a.Probability(), 'g', -1, 64))
		}
		if p.showSource {
			row = append(row, inputs[i].Source)
		}
		if err := out.Write(row); err != nil {
			return err
		}
	}

	out.Flush()
	return out.Error()
}
