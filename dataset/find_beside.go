package dataset

import (
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

var letters = regexp.MustCompile(`[A-Z]+[a-z]*|[a-z]+`)

// splitPattern returns the only split in the name of a file, if any, and its stem with a star in place of
// that word. The files of one data set have the same pattern.
func splitPattern(file string) (split, pattern string) {
	stem, _, _, _ := rows.FormatOf(path.Base(file))
	n := 0
	pattern = letters.ReplaceAllStringFunc(stem, func(word string) string {
		if canonicalSplit(word) == "" {
			return strings.ToLower(word)
		}
		split = canonicalSplit(word)
		n++
		return "*"
	})

	if n != 1 {
		return "", ""
	}
	return split, pattern
}

// SplitOfFile returns the split that a file is named after, as in "sst_train.csv", or "".
func SplitOfFile(file string) string {
	split, _ := splitPattern(file)
	return split
}

// filesBeside lists the files of a split in the data set to which a known file belongs. dir is the task's
// directory, to which that file's name is relative.
func filesBeside(fsys fs.FS, dir string, task Task, known, split string) ([]string, error) {
	file := path.Join(dir, known)
	if task.spec.holdsSplit(fsys, file, split) {
		return []string{file}, nil
	}

	alike, err := namedAlike(fsys, file, split)
	if err != nil || len(alike) == 1 {
		return alike, err
	}
	if len(alike) == 0 && takesDefaultNames(fsys, dir, task, known) {
		names, err := filesByDefaultName(fsys, dir, task, split)
		if !slices.Contains(names, file) {
			return names, err
		}
	}

	others := slices.DeleteFunc(similarFiles(fsys, path.Dir(file), split), func(name string) bool {
		return name == displayPath(fsys, file)
	})
	return nil, &missingSplitError{"no file clearly belongs to " + displayPath(fsys, file), others}
}

// namedAlike lists the other files that are named like file, but after the given split. If some of them
// also have its extension, it lists only those.
func namedAlike(fsys fs.FS, file, split string) (alike []string, _ error) {
	named, pattern := splitPattern(file)
	if named == "" || shardName.MatchString(pattern) {
		return nil, nil
	}

	dir := path.Dir(file)
	entries, err := fs.ReadDir(fsys, dir)
	if err != nil {
		return nil, renamePath(err, displayPath(fsys, dir))
	}
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if s, p := splitPattern(name); s == split && p == pattern && IsDataFile(name) && name != file {
			alike = append(alike, name)
		}
	}

	hasExtension := func(name string) bool { return path.Ext(name) == path.Ext(file) }
	if slices.ContainsFunc(alike, hasExtension) {
		alike = slices.DeleteFunc(alike, func(name string) bool { return !hasExtension(name) })
	}
	return alike, nil
}

// takesDefaultNames reports whether files such as test.csv belong to a known file. Beside a train.csv,
// they belong to that one and its variants, such as train_100.csv, but not to shop_train.csv.
func takesDefaultNames(fsys fs.FS, dir string, task Task, known string) bool {
	isFromConfig := !strings.HasPrefix(known, "./") // A config names only the files that lack a default name.
	switch {
	case isFromConfig, SplitOfFile(known) == splitTrain && !namesDataSet(known):
		return true
	case known != task.spec.fileOf(splitTrain):
		return false
	}
	other, _ := filesByDefaultName(fsys, dir, task, splitTrain) // An unreadable file is no data set.
	return other == nil
}

// missingSplitError reports that no file is certain to hold a split. It lists those that may.
type missingSplitError struct {
	reason string
	found  []string
}

func (e *missingSplitError) Unwrap() error { return fs.ErrNotExist }

func (e *missingSplitError) Error() string {
	const limit = 10
	switch n := len(e.found); {
	case n == 0:
		return e.reason
	case n > limit:
		return fmt.Sprintf("%s; name one of %s or %d others", e.reason, strings.Join(e.found[:limit], ", "), n-limit)
	}
	return fmt.Sprintf("%s; found %s; name the file that you mean", e.reason, strings.Join(e.found, ", "))
}

// Candidates returns the files that an error for a missing split lists, such as dev_r1.jsonl.
func Candidates(err error) []string {
	if missing, ok := errors.AsType[*missingSplitError](err); ok {
		return missing.found
	}
	return nil
}

// CheckOneDataSet returns an error if a split could be that of several data sets, because the task's
// directory has both a file such as test.csv and one such as shop_test.csv.
func CheckOneDataSet(fsys fs.FS, task Task, split string) error {
	in, dir, done, err := findTask(fsys, task)
	if err != nil {
		return err
	}
	defer done()

	var found []string
	hasSeveral := false
	for _, s := range slices.Compact([]string{canonicalSplit(split), splitTrain}) {
		plain, _ := filesByDefaultName(in, dir, task, s) // Reading the split reports the error.
		files := similarFiles(in, dir, s)
		found = append(found, files...)
		hasSeveral = hasSeveral || plain != nil && slices.ContainsFunc(files, namesDataSet)
	}
	if hasSeveral {
		return &missingSplitError{displayPath(in, dir) + " has the splits of several data sets", found}
	}
	return nil
}

// namesDataSet tells a file such as shop_test.csv from test.csv and its variants, such as test_100.csv.
func namesDataSet(file string) bool {
	split, pattern := splitPattern(file)
	return split != "" && !strings.HasPrefix(pattern, "*") && IsDataFile(file)
}

// similarFiles lists the files in dir that mention a split in their names, and those of a subdirectory
// such as "test". It serves advice, and so ignores errors.
func similarFiles(fsys fs.FS, dir, split string) (names []string) {
	entries, _ := fs.ReadDir(fsys, dir)
	for _, e := range entries {
		name := path.Join(dir, e.Name())
		if !e.IsDir() && SplitOfFile(name) == split {
			names = append(names, displayPath(fsys, name))
		}
		if canonicalSplit(e.Name()) != split {
			continue
		}

		inner, _ := fs.ReadDir(fsys, name)
		for _, file := range inner {
			if IsDataFile(file.Name()) {
				names = append(names, displayPath(fsys, path.Join(name, file.Name())))
			}
		}
	}
	return names
}
