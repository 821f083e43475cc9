package dataset

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"

	"github.com/dptune/dpt/internal/fault"
)

// This file decides which rows are a split. Of several plausible readings it picks none, because a wrong
// guess would train on test rows or score training rows, and still exit with 0.

// ErrAmbiguous is wrapped by the error for a split that has several candidates. The error names them.
var ErrAmbiguous = errors.New("is ambiguous")

// A candidate is one reading of a split.
type candidate struct {
	files   []string
	column  string // column, if set, marks the split's rows among others.
	isTable bool   // isTable is set for one table of a JSON document.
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
		return candidate{files: []string{path.Join(s.dir, file)}}, nil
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
	isKnown := role == split || role == "" && split == splitTrain
	column := s.marked
	isMarked := column != nil && column.splits[split]
	switch {
	case known == nil:
	case isMarked:
		found = []candidate{{files: known, column: column.name}}
		if isKnown && split != splitTrain && len(column.splits) > 1 && s.SplitColumn == "" {
			found = append(found, candidate{files: known})
		}
		if isKnown || s.SplitColumn != "" { // A chosen column has no rivals.
			return found, nil
		}
	case isKnown && (role != "" || column == nil):
		return []candidate{{files: known}}, nil
	case len(known) == 1 && s.holdsSplit(s.fsys, known[0], split):
		found = []candidate{{files: known, isTable: true}}
	}
	if role == "" && split == splitTest && column == nil && !s.hasTables(s.fsys, known[0]) {
		found = []candidate{{files: known}} // Nothing says that these are not the test rows.
	}

	likely, doubtful, err := s.beside(known, role, split)
	for _, files := range likely {
		found = append(found, candidate{files: files})
		if name := s.contradicts(files, split); name != "" && !isMarked {
			found = append(found, candidate{files: files, column: name})
		}
	}
	if found == nil || fault.IsIO(err) {
		return nil, err
	}
	for _, file := range doubtful {
		found = append(found, candidate{files: []string{file}})
	}
	return found, nil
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

// ambiguous returns the error that names the candidates of a split. If only files compete, the caller adds
// the flag that names one.
func (s search) ambiguous(split string, found []candidate) error {
	var readings []string
	for _, c := range found {
		files := DescribeFiles(splitFiles{fsys: s.fsys, names: c.files}.paths())
		switch {
		case c.column != "":
			files = fmt.Sprintf("the rows of %s that column %q marks", files, c.column)
		case c.isTable:
			files = "a table in " + files
		}
		readings = append(readings, files)
	}

	remedy := ""
	if i := slices.IndexFunc(found, func(c candidate) bool { return c.column != "" }); i >= 0 {
		remedy = "; " + obeyColumn(found[i].column) + ", or " + ignoreColumn
	}
	return fmt.Errorf("the %s split %w: it could be %s%s", split, ErrAmbiguous, strings.Join(readings, ", or "), remedy)
}
