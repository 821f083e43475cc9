package dataset

import (
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// Misreading describes how releases up to 0.11 gave wrong examples for a split, in a clause such as "it
// read ... as numbers". It returns "" if their examples were right. A run that has learned from wrong
// ones must not continue as if nothing had changed.
func Misreading(fsys fs.FS, task Task, split string) (cause string, _ error) {
	r, files, err := openSplit(fsys, task, split, DPT, nil)
	if err != nil {
		return "", err
	}
	defer files.close()

	d := task.Config()
	for class, l := range d.Labels {
		if first := task.spec.labelIndex.byKey[labelKey(l.Data)]; d.StrictLabels && first != class {
			return fmt.Sprintf("it took the labels %+q and %+q for two classes", d.Labels[first].Data, l.Data), nil
		}
	}

	if r.split == splitTrain && d.SplitColumn == "" && !task.spec.superGLUE {
		r.watchSplits(files)
	}
	r.visit = func(o rows.Object) {
		if cause == "" {
			cause = r.misreadRow(o)
		}
	}
	if err := r.readFiles(files); err != nil {
		return "", err
	}

	if ignored := r.ignoredSplits(files); ignored != "" {
		return ignored, nil
	}
	if cause == "" && r.skipped.Blank > 0 && (len(d.Labels) == 0 || d.MultiLabel) {
		cause = fmt.Sprintf("it took the empty rows of %s for examples", files.shown())
	}
	return cause, nil
}

// IgnoredSplits is like [Misreading] for 0.12, which knew a column of splits only by its name.
func IgnoredSplits(fsys fs.FS, task Task, split string) (cause string, _ error) {
	if split != splitTrain || task.spec.SplitColumn != "" || task.spec.superGLUE {
		return "", nil
	}
	r, files, err := openSplit(fsys, task, split, DPT, nil)
	if err != nil {
		return "", err
	}
	defer files.close()

	r.watchSplits(files)
	r.visit = func(rows.Object) {}
	if err := r.readFiles(files); err != nil {
		return "", err
	}
	return r.ignoredSplits(files), nil
}

// ignoredSplits describes a column of splits that the reader has seen, or returns "".
func (r *splitReader) ignoredSplits(files splitFiles) string {
	if r.marks == nil {
		return ""
	}
	err := r.checkUnused(files)
	if ignored, ok := errors.AsType[*ignoredSplitsError](err); ok {
		return fmt.Sprintf("it trained on the rows of %s that column %q holds out", ignored.file, ignored.column)
	} else if err != nil {
		return fmt.Sprintf("it ignored the column of splits and trained on all rows (%v)", err)
	}
	return ""
}

// misreadRow is Misreading for one row.
func (r *splitReader) misreadRow(o rows.Object) string {
	if r.layout.HasShortQuotedRows {
		return fmt.Sprintf("it kept the quotes of %s in the texts, because a row has fewer fields", r.shown)
	}
	if r.layout.HasRule {
		return fmt.Sprintf("it took the line of dashes below the header of %s for an example", r.shown)
	}

	answer := r.spec.Answer
	isLabel := func(column string) bool { return len(r.spec.Labels) > 0 && rows.SameName(column, answer) }
	for column := range r.layout.LongEndings.Range {
		if !isLabel(column.(string)) { // Spaces around a label never counted.
			return fmt.Sprintf("it misread the line breaks of %s, which are written as CR CR LF", r.shown)
		}
	}

	if r.named.class(r.spec, o, answer, "", false); r.named.classes != nil {
		return fmt.Sprintf("it ignored the class names of %s, which number the labels differently", r.shown)
	}

	for path, kind := range r.layout.Converted {
		isRead := rows.SameName(path, answer) || isOneOf(path, r.spec.templates[DPT].source.fields())
		switch {
		case !isRead:
		case kind != rows.Decimals:
			return fmt.Sprintf("it read the %s in column %q of %s as numbers", kind, path, r.shown)
		case !isLabel(path) && slices.ContainsFunc(o.Copy().Values(path), losesDigits):
			return fmt.Sprintf("it dropped digits of the decimals in column %q of %s", path, r.shown)
		}
	}
	return ""
}

// losesDigits reports whether a decimal has another text as a float.
func losesDigits(decimal string) bool {
	f, _ := strconv.ParseFloat(decimal, 64)
	return strconv.FormatFloat(f, 'f', -1, 64) != strings.TrimSuffix(decimal, ".0")
}
