package datacmd

import (
	"context"
	"encoding/csv"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/parquet-go/parquet-go"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/internal/format"
	"github.com/dptune/dpt/internal/fsutil"
)

// textRow is a converted example, in the format of the dataset.Pairs task.
type textRow struct {
	ID     string   `json:"id" parquet:"id"`
	Source string   `json:"source" parquet:"source"`
	Target []string `json:"target,omitempty" parquet:"target,list"` // Target lists all references.
}

// rowWriter writes rows in one format. Close does not close the file.
type rowWriter interface {
	Write(r textRow) error
	Close() error
}

// textFormats maps each value of --format to its writer.
var textFormats = map[string]func(w io.Writer) rowWriter{
	"jsonl": func(w io.Writer) rowWriter { return newJSONRows(w) },
	"csv":   func(w io.Writer) rowWriter { return &csvRows{w: csv.NewWriter(w)} },
	"parquet": func(w io.Writer) rowWriter {
		return parquetRows{parquet.NewGenericWriter[textRow](w, parquet.Compression(&parquet.Zstd))}
	},
}

func convertCommand() *cli.Command {
	var f dataFlags
	out := ""
	fileFormat := "jsonl"
	cmd := cli.NewCommand("dpt data convert", "--task TASK [--data DIR] --out DIR [--format jsonl|csv|parquet]",
		"Apply the task's template and write each split with the columns id, source and target, for use with other "+
			"tools or with --task "+dataset.Pairs+". Multiple tasks are written to separate directories.")
	cmd.Short = "Convert a dataset to JSON Lines, CSV or Parquet"
	cmd.Examples = []cli.Example{{
		Command: "dpt data convert --task record --data ./superglue --out texts --format parquet",
	}}
	f.bind(cmd)
	g := cmd.Group("Output")
	g.String(&out, "out", "write the files to `DIR`", cli.NotEmpty).Required()
	g.Choice(&fileFormat, "format", "set the output format", "jsonl", "csv", "parquet")

	cmd.Run = func(ctx context.Context, std cli.IO) error {
		if err := f.open(cmd); err != nil {
			return err
		}

		for _, task := range f.tasks {
			if task.Conversational() {
				return cmd.Usagef("task %s holds conversations, which have no source and target columns", task)
			}

			dir := out
			if len(f.tasks) > 1 {
				dir = filepath.Join(out, task.Title())
			}
			if err := os.MkdirAll(dir, 0o777); err != nil {
				return fmt.Errorf("--out: %w", err)
			}

			for _, name := range splitNames {
				split, err := f.examples(task, name, cli.DefaultLog().Logger(std.Err))
				if err != nil {
					return err
				}
				if split == nil {
					continue
				}

				path := filepath.Join(dir, name+"."+fileFormat)
				if err := writeTexts(ctx, path, split, textFormats[fileFormat]); err != nil {
					return err
				}

				n := format.Count(split.Len(), "example")
				if _, err := fmt.Fprintf(std.Out, "%s\t%s\n", path, n); err != nil {
					return err
				}
			}
		}

		return nil
	}

	return cmd
}

// writeTexts writes a split to path atomically.
func writeTexts(ctx context.Context, path string, split examples, fileFormat func(io.Writer) rowWriter) error {
	_, training := split.(*dataset.Training)
	return fsutil.WriteAtomic(path, func(file io.Writer) error {
		w := fileFormat(file)
		for i := range split.Len() {
			if i%1024 == 0 && ctx.Err() != nil {
				return context.Cause(ctx)
			}
			e := split.At(i)
			row := textRow{ID: e.ID, Source: e.Source, Target: e.Answers}
			if len(e.Answers) == 0 || training {
				row.Target = []string{e.Target}
			}
			if err := w.Write(row); err != nil {
				return fmt.Errorf("example %s: %w", e.ID, err)
			}
		}

		return w.Close()
	})
}

// jsonRows writes JSON Lines. A single target is a string, and multiple targets are an array.
type jsonRows struct{ enc *json.Encoder }

func newJSONRows(w io.Writer) jsonRows {
	enc := json.NewEncoder(w)
	enc.SetEscapeHTML(false)
	return jsonRows{enc}
}

func (j jsonRows) Write(r textRow) error {
	if len(r.Target) != 1 {
		return j.enc.Encode(r)
	}
	return j.enc.Encode(struct {
		ID     string `json:"id"`
		Source string `json:"source"`
		Target string `json:"target"`
	}{r.ID, r.Source, r.Target[0]})
}

func (j jsonRows) Close() error { return nil }

// csvRows writes CSV with a header row.
type csvRows struct {
	w       *csv.Writer
	started bool
}

func (c *csvRows) Write(r textRow) error {
	if len(r.Target) != 1 {
		return fmt.Errorf("CSV cannot hold its %d targets; use --format jsonl or parquet", len(r.Target))
	}
	if !c.started {
		c.started = true
		if err := c.w.Write([]string{"id", "source", "target"}); err != nil {
			return err
		}
	}
	return c.w.Write([]string{r.ID, r.Source, r.Target[0]})
}

func (c *csvRows) Close() error {
	c.w.Flush()
	return c.w.Error()
}

// parquetRows writes Parquet with a list-valued target column.
type parquetRows struct {
	w *parquet.GenericWriter[textRow]
}

func (p parquetRows) Write(r textRow) error {
	_, err := p.w.Write([]textRow{r})
	return err
}

func (p parquetRows) Close() error { return p.w.Close() }
