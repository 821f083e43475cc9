package commands

import (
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
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/model/pipeline"
)

// predictTable copies a CSV or TSV file with a header, appending prediction columns.
func (p *predictor) predictTable(ctx context.Context, name string, r io.Reader) error {
	in, err := p.reading.OpenStream(cli.ContextReader(ctx, r), name, p.format, fieldsOf(p.Schema()))
	if err != nil {
		return explainDataError(err)
	}

	table := in.Table()
	out := &tableWriter{Writer: csv.NewWriter(p.out)}
	defer out.reportChanges(p.stderr)
	header := table.Columns
	out.Comma = table.Comma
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
		for slices.ContainsFunc(header, func(name string) bool { return dataset.SameName(name, columns[i]) }) {
			columns[i] = "predicted_" + columns[i]
		}
	}

	if err := out.Write(slices.Concat(header, columns)); err != nil {
		return err
	}

	var records [][]string
	remember := func() { records = append(records, table.Cells()) }
	write := func(inputs []*pipeline.Input, predictions []pipeline.Prediction) error {
		defer func() { records = nil }()
		return p.writeRecords(out, records, inputs, predictions)
	}
	return p.predictRows(ctx, name, in, remember, write)
}

// tableWriter writes cells that a spreadsheet cannot run as formulas.
type tableWriter struct {
	*csv.Writer
	changed int
}

// Write writes a row.
func (w *tableWriter) Write(row []string) error {
	cells := make([]string, len(row))
	for i, text := range row {
		var changed bool
		cells[i], changed = format.SpreadsheetCell(text)
		if changed {
			w.changed++
		}
	}
	return w.Writer.Write(cells)
}

func (w *tableWriter) reportChanges(stderr io.Writer) {
	if w.changed > 0 {
		cli.DefaultLog().Logger(stderr).Warn("cells that a spreadsheet would run as formulas got an apostrophe",
			"cells", w.changed, "remedy", "for the exact text, pass the file without --format, which prints JSON Lines")
	}
}

// predictFile predicts each row of a data file.
func (p *predictor) predictFile(ctx context.Context, path string) error {
	in, err := p.reading.OpenFile(path, fieldsOf(p.Schema()))
	if err != nil {
		return explainDataError(err)
	}
	defer in.Close()
	return p.predictRows(ctx, path, in, func() {}, p.write)
}

// writeFunc prints the predictions of a batch.
type writeFunc func([]*pipeline.Input, []pipeline.Prediction) error

// predictRows predicts the rows of an input in batches. It calls added for each of their questions.
func (p *predictor) predictRows(
	ctx context.Context, name string, in *dataset.Input, added func(), write writeFunc,
) error {
	p.reportLayout(name, in)
	schema := p.Schema()
	pre := p.Preprocessor()
	if schema.Fields == nil {
		pairs, _ := dataset.Lookup(dataset.Pairs) // Its template is the field "source".
		schema, _ = pipeline.NewSchema(pairs, dataset.DPT)
	}

	var inputs []*pipeline.Input
	flush := func() error {
		batch := inputs
		inputs = nil
		predictions, err := p.Predict(ctx, batch...)
		if err != nil {
			return err
		}
		return write(batch, predictions)
	}

	var predictErr error // Unlike an error of the data, it may be transient.
	err := in.Each(func(row dataset.Row) error {
		questions, err := pre.Questions(schema, row)
		if err != nil {
			return err
		}
		for _, question := range questions {
			inputs = append(inputs, question)
			added()
		}
		if len(inputs) < pipeline.BatchSize {
			return nil
		}
		predictErr = flush()
		return predictErr
	})
	if predictErr != nil || (err != nil && ctx.Err() != nil) {
		return err
	}

	return errors.Join(flush(), explainDataError(err))
}

// reportLayout logs the skipped lines of a table. It warns if the table is read by position because the
// training data was: a header with other names cannot be told from a row.
func (p *predictor) reportLayout(name string, in *dataset.Input) {
	logger := cli.DefaultLog().Logger(p.stderr)
	if lines := in.AboveHeader(); lines > 0 {
		logger.Info("skipping the lines above the header", "file", name, "lines", lines)
	}
	if table := in.Table(); table != nil && table.Headerless && !p.named {
		logger.Warn("reading the file without a header, as in training; if it has one, pass --text-column",
			"file", name, "columns", strings.Join(p.reading.Columns, ","))
	}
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

// writeRecords writes rows with their predictions.
func (p *predictor) writeRecords(
	out *tableWriter, rows [][]string, inputs []*pipeline.Input, predictions []pipeline.Prediction,
) error {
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
