package dataset

import (
	"io"
	"io/fs"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/internal/rows"
)

func lookup(t testing.TB, name string) Task {
	t.Helper()
	task, err := Lookup(name)
	require.NoError(t, err)
	return task
}

// loadEmbedded loads a split of the embedded data.
func loadEmbedded(t testing.TB, task, split string, tmpl Template) *Split {
	t.Helper()
	fsys, err := OpenDir("")
	require.NoError(t, err)
	s, err := Load(fsys, lookup(t, task), split, tmpl)
	require.NoError(t, err)
	return s
}

// loadLines loads the given lines as a split of a task.
func loadLines(t testing.TB, task, split string, tmpl Template, lines ...string) (*Split, error) {
	t.Helper()
	tk := lookup(t, task)
	return Load(fstest.MapFS{
		tk.Dir() + "/" + split + ".jsonl": {Data: []byte(strings.Join(lines, "\n"))},
	}, tk, split, tmpl)
}

// mustLoadLines is loadLines of valid lines.
func mustLoadLines(t testing.TB, task, split string, tmpl Template, lines ...string) *Split {
	t.Helper()
	s, err := loadLines(t, task, split, tmpl, lines...)
	require.NoError(t, err)
	return s
}

// read builds a split from JSON Lines with the given line limit in bytes.
func read(r io.Reader, shown string, task Task, split string, tmpl Template, maxRow int) (*Split, error) {
	lines, err := rows.Open(nil, r, "rows.jsonl", rows.Options{MaxRow: maxRow, AllColumns: true})
	if err != nil {
		return nil, err
	}
	sr := newSplitReader(task, split, tmpl, nil)
	sr.shown = shown
	for batch := range rows.ReadAhead(lines) {
		if err := sr.readBatch(batch, rows.Options{}); err != nil {
			return nil, err
		}
	}
	return sr.finish([]string{shown})
}

// hasSplit reports whether a usable split exists.
func hasSplit(fsys fs.FS, task Task, split string) bool {
	ok, err := HasSplit(fsys, task, split)
	return ok && err == nil
}
