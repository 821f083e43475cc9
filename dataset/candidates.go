package dataset

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"strings"

	"github.com/dptune/dpt/internal/fault"
	"github.com/dptune/dpt/internal/format"
)

// This file decides which rows are a split. Of several plausible readings it picks none, because a wrong
// guess would train on test rows or score training rows, and still exit with 0.

// ErrAmbiguous is wrapped by the error for a split that has several candidates. The error names them.
var ErrAmbiguous = errors.New("ambiguous split")

// A candidate is one reading of a split.
type candidate struct {
	files  []string
	column string // column, if set, marks the split's rows among others.
}

// search finds the splits of a task in its directory.
type search struct {
	*spec
	fsys fs.FS
	dir  string
}

// choose returns the file that the task names for a split, or else its only candidate.
func (s search) choose(split string) (candidate, error) {
	if file := s.fileOf(split); file != "" {
		if !IsDataFile(file) {
			return candidate{}, unknownFormat(displayPath(s.fsys, path.Join(s.dir, file)))
		}
		files, err := s.expandShards(path.Join(s.dir, file))
		return candidate{files: files}, err
	}
	if s.Reading.RanksFiles && split != splitTest {
		files, err := s.rankedFiles(split)
		return candidate{files: files}, err
	}

	found, err := s.candidates(split)
	if err != nil {
		return candidate{}, err
	}
	if len(found) > 1 {
		return candidate{}, s.ambiguous(split, found)
	}
	if split == splitTrain && found[0].column != "" {
		return found[0], s.checkLeftover()
	}
	return found[0], nil
}

// candidates lists all that could be a split, in no order of precedence. It returns an error if there is none.
func (s search) candidates(split string) (found []candidate, _ error) {
	known, role := s.knownFiles(split)
	isMarked := s.marked != nil && s.marked.splits[split]
	isTraining := split == splitTrain && cmp.Or(role, splitTrain) == splitTrain
	switch {
	case known == nil:
	case isMarked && (s.SplitColumn != "" || isTraining): // A chosen column has no rivals.
		return []candidate{{known, s.marked.name}}, nil
	case role == split, isTraining && s.marked == nil:
		return s.readingsOf(known, split), nil
	case isMarked:
		found = []candidate{{known, s.marked.name}}
	case len(known) == 1 && s.holdsSplit(s.fsys, known[0], split):
		found = []candidate{{files: known}}
	case role == "" && split == splitTest && s.marked == nil && !s.hasTables(s.fsys, known[0]):
		found = []candidate{{files: known}} // Nothing says that these are not the test rows.
	}

	likely, doubtful, err := s.beside(known, role, split)
	for _, files := range likely {
		found = append(found, s.readingsOf(files, split)...)
	}
	if found == nil || fault.IsIO(err) {
		return nil, err
	}
	for _, file := range doubtful {
		found = append(found, candidate{files: []string{file}})
	}
	return found, nil
}

// readingsOf returns the candidates in files that are named after a split: all of their rows, and those of any
// column that marks only some as that split.
func (s search) readingsOf(names []string, split string) []candidate {
	found := []candidate{{files: names}}
	if s.SplitColumn != "" || s.Reading.IgnoresDoubtfulColumn || split == splitTrain {
		return found
	}

	r, files := s.markReader(names, split)
	if !r.marks.hasHints || r.readFiles(files) != nil { // Reading the split reports the error.
		return found
	}
	divides := func(c *markedColumn) bool { return c.splits[split] && len(c.splits) > 1 && 2*c.marked > c.filled }
	if c := r.marks.first(divides); c != nil {
		found = append(found, candidate{names, c.name})
	}
	return found
}

// knownFiles returns the files from which a split is found, if any, and the split that they stand for. They
// are the file that a command has named, or else the training files.
func (s search) knownFiles(split string) (files []string, role string) {
	if s.namedFile != "" {
		return []string{s.namedFile}, SplitOfFile(s.namedFile)
	}
	if split == splitTrain && s.marked == nil {
		return nil, splitTrain
	}

	whole := *s.spec
	whole.marked = nil
	train, _ := search{&whole, s.fsys, s.dir}.choose(splitTrain) // Reading that split reports the error.
	return train.files, splitTrain
}

// checkLeftover returns an error if a file offers a split that the marked column offers too. The column may
// then be left over from an earlier division of the rows, so even the training rows are in doubt.
func (s search) checkLeftover() error {
	for _, split := range []string{splitVal, splitTest} {
		if !s.marked.splits[split] {
			continue
		}
		if found, err := s.candidates(split); err != nil {
			return err
		} else if len(found) > 1 {
			return s.ambiguous(split, found)
		}
	}
	return nil
}

// ambiguous returns the error that names the candidates of a split.
func (s search) ambiguous(split string, found []candidate) error {
	var readings []string
	column := ""
	for _, c := range found {
		files := DescribeFiles(splitFiles{fsys: s.fsys, names: c.files}.paths())
		switch {
		case c.column != "":
			column = cmp.Or(column, c.column)
			files = fmt.Sprintf("the rows of %s that column %q marks", files, c.column)
		case s.holdsSplit(s.fsys, c.files[0], split):
			files = "a table in " + files
		}
		readings = append(readings, files)
	}
	return &ambiguousError{fmt.Sprintf("the %s split is ambiguous: it could be %s", split,
		strings.Join(readings, ", or ")), column}
}

// ambiguousError has no remedy, because each command has other flags that choose.
type ambiguousError struct{ text, column string }

func (e *ambiguousError) Error() string { return e.text }
func (e *ambiguousError) Unwrap() error { return ErrAmbiguous }

// ColumnChoice returns the flags that settle an [ErrAmbiguous] if a column is among its candidates, or else "".
func ColumnChoice(err error) string {
	e, ok := errors.AsType[*ambiguousError](err)
	if !ok || e.column == "" {
		return ""
	}
	return format.ShellJoin([]string{"--split-column", e.column}) + " to obey the column, or " + ignoreColumn
}
