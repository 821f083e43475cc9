package dataset

import (
	"fmt"
	"io/fs"
	"path"
	"slices"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/internal/setting"
)

// options returns the options with which the files are read.
func (r *splitReader) options(maxRow int) rows.Options {
	opt := r.spec.readOptions(r.spec.templates[r.template].source.fields())
	opt.Keys = splitNames[r.stored()]
	opt.AllTables = r.spec.allTables
	opt.MaxRow = maxRow

	opt.Fields = append(opt.Fields, r.spec.Answer)
	if r.spec.ID != "" {
		opt.Fields = append(opt.Fields, r.spec.ID)
	}

	// The holdout reads the default template's fields.
	if r.marks != nil {
		opt.Watched = r.marks.watched
	}
	opt.Optional = slices.Concat(r.extra, r.spec.templates[DPT].source.fields(), []string{r.spec.splitColumn()},
		r.spec.OptionalFields())
	opt.Optional = slices.DeleteFunc(opt.Optional, func(name string) bool { return name == "" })
	return opt
}

// readFiles adds the rows of all files.
func (r *splitReader) readFiles(files splitFiles) error {
	for _, name := range files.names {
		if err := r.readFile(files.fsys, name, rows.MaxRow); err != nil {
			return err
		}
	}
	return nil
}

// readFile adds the rows of one file. maxRow is the size limit of a row in bytes.
func (r *splitReader) readFile(fsys fs.FS, name string, maxRow int) error {
	r.file, r.shown = path.Base(name), displayPath(fsys, name)
	opt := r.options(maxRow)
	key := rowsKey(fsys, name, opt)
	if cached := lookUp[*cachedRows](r.spec.cache, key); cached.serves(opt) {
		for _, batch := range cached.batches {
			if err := r.readBatch(batch, opt); err != nil {
				return err
			}
		}
		return nil
	}

	file, err := fsys.Open(name)
	if err != nil {
		return fmt.Errorf("cannot open the %s split of %s: %w", r.split, r.task.Name(), renamePath(err, r.shown))
	}
	defer file.Close()
	reader, err := rows.Open(file, file, name, opt)
	if err != nil {
		return setting.Errorf("%s: %w", r.shown, err)
	}

	// Only a file that is needed again is kept, and only while it takes a small part of the memory.
	keeps := key != "" && r.spec.cache != nil && (r.visit != nil || r.spec.splitColumn() != "")
	kept := &cachedRows{optional: opt.Optional, explicit: opt.Explicit}
	for batch := range rows.ReadAhead(reader) {
		if err := r.readBatch(batch, opt); err != nil {
			return err
		}
		r.cached += batch.Size()
		keeps = keeps && r.cached <= r.available/8
		kept.batches = append(kept.batches, batch)
		if !keeps {
			kept.batches = nil
		}
	}
	if keeps {
		r.spec.cache.keep(key, kept)
	}
	return nil
}

// stored returns the split under which the files store the rows.
func (r *splitReader) stored() string {
	if r.spec.Holdout && r.split == splitVal {
		return splitTrain
	}
	return r.split
}

// at returns the display path and the position of the current row.
func (r *splitReader) at() string { return r.layout.Locate(r.shown, r.position) }

// readBatch adds the rows of a batch.
func (r *splitReader) readBatch(batch *rows.Batch, opt rows.Options) error {
	if batch.Layout != r.layout {
		r.layout = batch.Layout
		r.skipped.AboveHeader += batch.Layout.AboveHeader
	}

	if r.marks != nil {
		r.marks.expect(batch.Names())
	}

	for next := range batch.Rows(opt) {
		r.position = next.Position
		if next.IsHeader {
			r.skipped.Headers++
			continue
		}

		r.rows++ // Default IDs remain row numbers in the file, whatever is skipped.
		if r.held != nil && r.held.excludes(r.rows-1, r.split) {
			continue
		}
		if err := r.readRow(next.Row()); err != nil {
			return setting.Errorf("%s: %w", r.at(), err)
		}
	}

	if batch.Err != nil {
		r.position = batch.ErrPosition
		return setting.Errorf("%s: %w", r.at(), batch.Err)
	}
	return nil
}

func (r *splitReader) readRow(o rows.Object) error {
	if r.isBlank(o) {
		r.skipped.Blank++
		return nil
	}
	if !r.inSplit(o) {
		return o.Err()
	}
	if r.marks != nil {
		r.marks.add(o, r.at)
	}
	if r.visit != nil {
		r.visit(o)
		return o.Err()
	}

	r.hashRow(o)
	r.parse(o)
	if r.unusable != nil && r.firstUnusable == "" {
		r.firstUnusable = r.at()
	}
	if !o.OK() {
		return o.Err()
	}
	return r.take()
}

// isBlank reports whether a row has neither an input nor an answer, like those with which spreadsheets
// end a table. A row without the answer's column is unlabeled instead, and keeps its prediction.
func (r *splitReader) isBlank(o rows.Object) bool {
	answer, ok := o.Find(r.spec.Answer)
	if !ok || !rows.IsBlank(answer) {
		return len(o.Fields) == 0 && len(o.Names()) == 0
	}

	hasText := func(field string) bool {
		raw, ok := o.Find(field)
		return !ok || !rows.IsBlank(raw)
	}
	hasOptionalText := func(field string) bool { return o.Has(field) && hasText(field) }
	return !slices.ContainsFunc(r.spec.templates[r.template].source.fields(), hasText) &&
		!slices.ContainsFunc(r.spec.OptionalFields(), hasOptionalText)
}

// inSplit reports whether the task's SplitColumn names the split. A row without that column belongs to the
// split of its file, unless the file holds several.
func (r *splitReader) inSplit(o rows.Object) bool {
	column := r.spec.splitColumn()
	if column == "" {
		return true
	}
	if _, ok := o.Find(column); !ok {
		if r.spec.sharesFile(r.stored()) {
			o.Fail("field %q is missing, want the split train, val or test", column)
		}
		return o.OK()
	}

	split := splitIn(o, column)
	if split == "" {
		o.Fail("field %q does not name a split, want train, val or test", column)
	}
	return split == r.stored()
}

// heldRows is the result of a holdout for each row of the training files.
type heldRows struct {
	isVal []bool
	rule  string // See Training.HoldoutRule.
}

// excludes reports whether a row, by its index, is on the other side than the split.
func (h *heldRows) excludes(row int, split string) bool {
	return (row < len(h.isVal) && h.isVal[row]) != (split == splitVal)
}

// holdoutScan finds the heldRows.
type holdoutScan struct {
	*holdout
	chunks [][]keyedRow // A single slice would be copied each time that it grows.
	rows   int          // rows is one more than the last index.
}

type keyedRow struct {
	row int
	key inputKey
}

// add records the row with the given index.
func (s *holdoutScan) add(o rows.Object, row int) {
	const chunkRows = 1024
	if n := len(s.chunks); n == 0 || len(s.chunks[n-1]) == chunkRows {
		s.chunks = append(s.chunks, make([]keyedRow, 0, chunkRows))
	}
	last := &s.chunks[len(s.chunks)-1]
	*last, s.rows = append(*last, keyedRow{row, s.holdout.add(o)}), row+1
}

func (s *holdoutScan) result() *heldRows {
	held := &heldRows{rule: s.rule(), isVal: make([]bool, s.rows)}
	for _, chunk := range s.chunks {
		for _, r := range chunk {
			held.isVal[r.row] = s.selects(r.key)
		}
	}
	return held
}

// cacheKey returns the key of the result for the training files.
func (s *holdoutScan) cacheKey(files splitFiles) string {
	d := s.config
	d.Explicit = nil
	return cacheKey(files.fsys, files.names, "holdout", s.fields, s.stratify, d.Answer, d.Messages, d.Completion,
		d.SplitColumn, d.Dialect, d.Reading)
}

// readHoldout returns the holdout of the training files. It needs a pass of its own, because its
// exceptions depend on all rows.
func (r *splitReader) readHoldout(files splitFiles) (*heldRows, error) {
	d := r.task.Config()
	scan := &holdoutScan{holdout: newHoldout(d, len(d.Labels) > 0)}
	key := scan.cacheKey(files)
	if held := lookUp[*heldRows](d.cache, key); held != nil {
		return held, nil
	}

	pass := newSplitReader(r.task, r.split, r.template, nil)
	pass.extra = r.extra
	pass.visit = func(o rows.Object) { scan.add(o, pass.rows-1) }
	if err := pass.readFiles(files); err != nil {
		return nil, err
	}

	held := scan.result()
	d.cache.keep(key, held)
	return held, nil
}
