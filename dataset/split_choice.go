package dataset

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// This file reads the columns that may mark splits, and gives the one that it finds to the search in
// candidates.go: once for a new job, and for each command that scores other data.

// NoSplitColumn is the TaskConfig.SplitColumn that ignores any column of splits.
const NoSplitColumn = "none"

// splitColumn returns the column that filters the rows, or "".
func (d TaskConfig) splitColumn() string {
	if d.SplitColumn == NoSplitColumn {
		return ""
	}
	return d.SplitColumn
}

// ignoreColumn is the remedy for a column that does not mark splits.
const ignoreColumn = "--split-column " + NoSplitColumn + " to ignore it (split_column in a task config)"

// WithSplitsOf returns a task that finds its splits as another one does. The zero Task has no file names,
// split column or holdout.
func (t Task) WithSplitsOf(other Task) Task {
	s, d := *t.spec, other.Config()
	if maps.Equal(s.Files, d.Files) && s.SplitColumn == d.SplitColumn && s.Holdout == d.Holdout {
		return t // A built-in task must remain comparable.
	}
	s.Files, s.SplitColumn, s.Holdout = d.Files, d.SplitColumn, d.Holdout
	return Task{&s}
}

// InData returns a task that finds its splits in data that no job has divided. That is the directory fsys or,
// unless file is empty, that file in its root and the files beside it. column, if set, replaces SplitColumn.
func (t Task) InData(fsys fs.FS, file, column string) (Task, error) {
	configDecides := t.spec.Files != nil || t.spec.SplitColumn != "" || t.spec.Holdout || t.spec.superGLUE
	if file == "" && column == "" && configDecides {
		return t, nil
	}

	s := *t.spec
	s.SplitColumn = cmp.Or(column, s.SplitColumn)
	if file != "" {
		s.Files, s.namedFile = nil, file
		s.Holdout = s.Holdout && cmp.Or(SplitOfFile(file), splitTrain) == splitTrain
	}
	if s.SplitColumn == NoSplitColumn {
		return Task{&s}, nil
	}

	in, dir, done, err := findTask(fsys, Task{&s})
	if err != nil {
		return t, err
	}
	defer done()
	found := search{&s, in, dir}

	known, role := found.knownFiles(splitTest)
	marks, err := found.readKnownMarks(known)
	if err != nil {
		return t, err
	}

	if s.SplitColumn != "" {
		s.marked = marks.named(s.SplitColumn)
	}
	switch {
	case s.marked != nil:
	case column != "":
		err = found.checkColumnBeside(known)
	default: // The column of a task config describes other files than this one.
		s.SplitColumn = ""
		s.marked, err = marks.findToScore()
		if s.marked == nil && err == nil && role == "" {
			err = marks.checkUnmarked()
		}
	}
	s.Holdout = s.Holdout && (s.marked == nil || !s.marked.splits[splitVal])
	return Task{&s}, err
}

// readKnownMarks returns the marks of the known files, which may be nil.
func (s search) readKnownMarks(known []string) (*splitMarks, error) {
	// A document of several tables is divided by those, apart from its training table.
	if known == nil || s.hasTables(s.fsys, known[0]) && !s.holdsSplit(s.fsys, known[0], splitTrain) {
		return new(splitMarks), nil
	}

	r, files := s.markReader(known, splitTrain)
	if s.namedFile == "" && s.SplitColumn == "" && !r.marks.hasHints {
		return r.marks, nil // A directory's training file may be large, and need not suit the task at all.
	}
	return r.marks, r.readFiles(files) // After an error, the unread rows may be of any split.
}

// markReader returns a reader that only records the marks of the files, which store a split's table if
// they are a JSON document.
func (s search) markReader(names []string, split string) (*splitReader, splitFiles) {
	all := *s.spec
	all.SplitColumn, all.Holdout = "", false
	files := splitFiles{fsys: s.fsys, names: names}

	r := newSplitReader(Task{&all}, split, DPT, nil)
	r.watchSplits(files, s.splitColumn())
	r.visit = func(rows.Object) {}
	return r, files
}

// checkColumnBeside returns an error unless a file beside the known ones has the chosen SplitColumn, which
// those lack. A misspelled name would otherwise ignore the real column.
func (s search) checkColumnBeside(known []string) error {
	for _, split := range []string{splitVal, splitTest} {
		found, _ := s.candidates(split) // A missing split has no column.
		for _, c := range found {
			r, files := s.markReader(c.files, split)
			if r.readFiles(files) == nil && r.marks.named(s.SplitColumn) != nil {
				return nil
			}
		}
	}

	data := displayPath(s.fsys, s.dir)
	if known != nil {
		data = displayPath(s.fsys, known[0])
	}
	return fmt.Errorf("%s has no column %q; pass the column that marks its splits as --split-column, or %s",
		data, s.SplitColumn, NoSplitColumn)
}

// inferSplitColumn checks that the rows have the task's columns, and records the splits of a column that
// divides them. If readsPrompts is set, it also caches promptColumns. canHoldOut is false if the column marks
// no training rows, because a holdout would then take rows that belong to another split.
func (d *TaskConfig) inferSplitColumn(fsys fs.FS, readsPrompts bool, log *slog.Logger) (canHoldOut bool, _ error) {
	var marks *splitMarks
	var train splitFiles
	var s spec
	all := *d
	all.SplitColumn = ""
	err := all.scan(fsys, func(r *splitReader, files splitFiles) {
		r.watchSplits(files, d.splitColumn())
		marks, train, s = r.marks, files, *r.spec
		if readsPrompts {
			r.extra = slices.Concat(r.extra, promptColumns)
		}
		required := append([]string{d.Answer}, r.spec.templates[DPT].source.fields()...)
		r.visit = func(o rows.Object) { checkColumns(o, required, marks.rows == 1) }
	})
	if err == nil && marks.rows == 0 {
		err = fmt.Errorf("%s has no examples, want at least one row", train.shown())
	}
	if err != nil || d.SplitColumn == NoSplitColumn {
		return true, err
	}

	s.SplitColumn = d.SplitColumn
	found := search{&s, train.fsys, train.dir}
	if d.SplitColumn != "" {
		if s.marked = marks.named(d.SplitColumn); s.marked == nil {
			return true, found.checkColumnBeside(train.names)
		}
	} else {
		var ambiguous []string
		if s.marked, ambiguous, err = marks.find(); s.marked == nil {
			for _, name := range ambiguous {
				log.Warn("ignoring a column that may name splits, so all rows are training examples; to use it, give "+
					"every row the value train, val or test", "column", name)
			}
			return marks.first((*markedColumn).onlyHoldsOut) == nil, err
		}
		if err := found.checkLeftover(); err != nil {
			return false, err
		}
	}

	log.Info("a column assigns the rows to splits", "column", s.marked.name)
	d.SplitColumn = s.marked.name
	d.Files = map[string]string{splitTrain: train.configName()}
	for split := range s.marked.splits {
		d.Files[split] = d.Files[splitTrain]
	}
	return true, nil
}

// findVal reports whether the data has a validation split. If the user named the training file, it
// records the split's file in d, so that a run keeps it when other files appear.
func (d *TaskConfig) findVal(fsys fs.FS, file string, log *slog.Logger) (bool, error) {
	task, err := NewTask(*d)
	if err != nil || d.Files[splitVal] != "" {
		return true, err
	}

	files, err := findSplit(fsys, task, splitVal)
	switch {
	case errors.Is(err, ErrAmbiguous): // Only a job that validates has to choose, and no holdout replaces that.
		return true, nil
	case errors.Is(err, fs.ErrNotExist):
		if similar := Candidates(err); similar != nil {
			log.Info("ignoring files that may not belong to the training file; to validate on one, pass it with "+
				"--val-data", "files", strings.Join(similar, " "))
		}
		return false, nil
	case err != nil && (file == "" || SplitOfFile(file) == splitTrain):
		return false, err
	case err != nil: // Beside such a name, a val.py is no split of an unknown format.
		return false, nil
	}
	defer files.close()
	if file == "" {
		return true, nil
	}

	if SplitOfFile(file) != splitTrain && files.names[0] != file {
		if _, err := Load(fsys, task, splitVal, ""); err != nil {
			log.Warn("ignoring a file that does not fit the training file; to validate on it, pass it with --val-data",
				"reason", err)
			return false, nil
		}
	}
	log.Info("found a validation split", "file", files.shown())
	if len(files.names) == 1 {
		d.Files[splitVal] = "./" + files.names[0]
	}
	return true, nil
}
