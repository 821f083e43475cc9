package dataset

import (
	"cmp"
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

// beside lists the files of a split that belong to the known ones, which stand for the given role and may be
// nil. It returns an error if none does. A doubtful file, such as shop_test.csv beside shop.csv, may as well be
// a part of the known one. It is therefore never read, but no other candidate is certain beside it.
func (s search) beside(known []string, role, split string) (likely [][]string, doubtful []string, err error) {
	if known == nil {
		likely, err = s.plainNames(split)
		return likely, nil, err
	}

	file := known[0]
	alike, err := namedAlike(s.fsys, file, split)
	if err != nil {
		return nil, nil, err
	}
	for _, name := range withoutCopies(alike, path.Ext(file)) {
		likely = append(likely, []string{name})
	}

	if cmp.Or(role, splitTrain) == splitTrain && (!s.hasPlainTraining() || alike == nil && s.isVariant(file)) {
		var plain [][]string
		plain, err = s.plainNames(split)
		isListed := func(files []string) bool { return files[0] == file || slices.Contains(alike, files[0]) }
		likely = append(likely, slices.DeleteFunc(plain, isListed)...)
	}

	var others []string
	for _, name := range similarFiles(s.fsys, path.Dir(file), split) {
		if name != file {
			others = append(others, name)
		}
		if name != file && alike == nil && IsDataFile(name) && shareWord(name, file) {
			doubtful = append(doubtful, name)
		}
	}
	isNamed := s.namedFile != "" || s.fileOf(splitTrain) != ""
	if likely == nil && (err == nil || isNamed && errors.Is(err, fs.ErrNotExist)) {
		reason := fmt.Sprintf("%s does not mark that split, and no other file clearly belongs to it",
			displayPath(s.fsys, file))
		err = newMissingSplitError(s.fsys, reason, others)
	}
	return likely, doubtful, err
}

// hasPlainTraining reports whether there is a file such as train.csv, to which the other plain names belong.
func (s search) hasPlainTraining() bool {
	files, _ := s.plainNames(splitTrain) // A file of an unknown format is no data set.
	return files != nil
}

// isVariant reports whether a training file is train.csv, or shares its plain names as train_100.csv does.
// So does that of a task config, which names only the files that lack a plain name.
func (s search) isVariant(file string) bool {
	train := s.fileOf(splitTrain)
	return train != "" && !strings.HasPrefix(train, "./") || SplitOfFile(file) == splitTrain && !namesDataSet(file)
}

// namedAlike lists the other files that are named like file, but after the given split.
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
	return alike, nil
}

// withoutCopies omits a file that also exists with the given extension, because data sets are often published
// in several formats. It omits a .txt file beside tables too, which it may only describe.
func withoutCopies(names []string, extension string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool {
		return path.Ext(name) != extension && slices.ContainsFunc(names, func(other string) bool {
			isCopy := path.Ext(other) == extension && strings.EqualFold(stemOf(other), stemOf(name))
			return isCopy || IsTextFile(name) && !IsTextFile(other)
		})
	})
}

// stemOf returns the name of a file without its directory, its extensions and the number of a shard.
func stemOf(file string) string {
	stem, _, _, _ := rows.FormatOf(path.Base(file))
	return shardName.ReplaceAllString(stem, "$1")
}

// shareWord reports whether the names of two files have a word in common, other than that of a split.
func shareWord(a, b string) bool {
	words := letters.FindAllString(stemOf(b), -1)
	return slices.ContainsFunc(letters.FindAllString(stemOf(a), -1), func(word string) bool {
		isWord := func(other string) bool { return strings.EqualFold(word, other) }
		return canonicalSplit(word) == "" && slices.ContainsFunc(words, isWord)
	})
}

// missingSplitError reports that no file is certain to hold a split. It lists those that may.
type missingSplitError struct {
	reason string
	found  []string
}

func newMissingSplitError(fsys fs.FS, reason string, names []string) error {
	return &missingSplitError{reason, splitFiles{fsys: fsys, names: names}.paths()}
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
		plain, _ := search{task.spec, in, dir}.plainNames(s) // Reading the split reports the error.
		files := similarFiles(in, dir, s)
		found = append(found, files...)
		hasSeveral = hasSeveral || plain != nil && slices.ContainsFunc(files, namesDataSet)
	}
	if hasSeveral {
		return newMissingSplitError(in, displayPath(in, dir)+" has the splits of several data sets", found)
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
			names = append(names, name)
		}
		if canonicalSplit(e.Name()) != split {
			continue
		}

		inner, _ := fs.ReadDir(fsys, name)
		for _, file := range inner {
			if IsDataFile(file.Name()) {
				names = append(names, path.Join(name, file.Name()))
			}
		}
	}
	return names
}
