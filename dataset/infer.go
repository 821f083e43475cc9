package dataset

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/prng"
	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/dataset/internal/textmetric"
)

// IsDataFile reports whether name has the extension of a supported format.
func IsDataFile(name string) bool {
	_, _, _, ok := rows.FormatOf(name)
	return ok
}

// WithFile returns a task that reads a split from a file in the root of the data directory. If the
// task holds out its validation split, "train" and "val" are the two parts of that file.
func (t Task) WithFile(split, name string) Task {
	s := *t.spec
	if s.Holdout = s.Holdout && split != splitTest; s.Holdout {
		split = splitTrain
	}
	s.Files = map[string]string{split: "./" + name}
	return Task{&s}
}

// maxInferredLabels catches a free-text column that is mistaken for labels.
const maxInferredLabels = 10000

// InferConfig completes d from the training split, which is in file if that is not empty. If
// classify is set, the labels are the sorted distinct answers. It enables Holdout if there is no
// validation split and there are enough rows.
func InferConfig(fsys fs.FS, d TaskConfig, file string, classify bool) (TaskConfig, error) {
	if file != "" {
		d.Files = map[string]string{splitTrain: "./" + file}
	}
	task, err := NewTask(d)
	if err != nil {
		return d, err
	}
	files, err := findSplit(fsys, task, splitTrain)
	if err != nil {
		return d, err
	}
	defer files.close()
	labels, strata, held := map[string]bool{}, holdout{}, false
	r := newSplitReader(task, splitTrain, DPT, nil)
	r.keep = func(o rows.Object) bool {
		raw, ok := o.Find(d.Answer)
		if !ok {
			o.Fail("column %q is missing; the row has %s; if the file has no header, set columns; if it "+
				"has another separator, set delimiter",
				d.Answer, o.FieldNames())
			return false
		}
		held = strata.next(o, d.Answer, classify) || held
		if !classify {
			return false
		}
		items, isList := rows.Items(raw)
		d.MultiLabel = d.MultiLabel || isList
		for _, item := range items {
			label, _ := rows.PlainText(item)
			if problem := labelProblem(label, labels, isList); problem != "" {
				o.Fail("column %q has %s, which %s", d.Answer, rows.Describe(item), problem)
			}
			labels[label] = true
		}
		if len(labels) > maxInferredLabels {
			o.Fail("column %q has more than %d labels; use it as a free-text target", d.Answer, maxInferredLabels)
		}
		return false
	}
	for _, name := range files.names {
		if err := r.readFile(files.fsys, name, rows.MaxRow); err != nil {
			return d, err
		}
	}
	if classify && len(labels) < 2 {
		return d, fmt.Errorf("column %q has %d distinct labels, want at least 2", d.Answer, len(labels))
	}
	for _, label := range slices.Sorted(maps.Keys(labels)) {
		d.Labels = append(d.Labels, Label{Data: label})
	}
	// Unless the file is named "train", a validation file in its directory may be unrelated.
	hasVal := false
	if stem, _, _, _ := rows.FormatOf(file); file == "" || stem == splitTrain {
		if hasVal, err = HasSplit(fsys, task, splitVal); err != nil {
			return d, err
		}
	}
	d.Holdout, d.StrictLabels = held && !hasVal, classify
	return d.complete()
}

// labelProblem explains why label cannot be added to the known labels, or returns "".
func labelProblem(label string, known map[string]bool, multiLabel bool) string {
	integer, isFloat := strings.CutSuffix(label, ".0")
	switch {
	case label == "":
		return "is not a label; label or remove the row"
	case strings.TrimFunc(label, textmetric.IsSpace) != label:
		return "has leading or trailing white space; trim it"
	case known[label+".0"] || isFloat && known[integer]:
		return `occurs both with and without ".0"; use one spelling`
	case strings.HasPrefix(label, "['") && strings.HasSuffix(label, "']"):
		return "is a Python list; write multi-label rows as JSON lists"
	case multiLabel && strings.Contains(label, ","):
		return "contains a comma; rename the label or give it a target in a task config"
	}
	return ""
}

// holdout counts the rows of each stratum. It selects one random row of every ten, with a fixed
// seed so that all runs share the split. The first row of a stratum always stays in training.
type holdout map[string]int

// next reports whether o is a validation row.
func (h holdout) next(o rows.Object, answer string, stratify bool) bool {
	const block = 10
	stratum := ""
	if raw, ok := o.Find(answer); ok && stratify {
		stratum, _ = rows.PlainText(raw)
	}
	n := h[stratum]
	h[stratum]++
	return n > 0 && prng.New("dpt/dataset/holdout/v1/"+stratum, uint64(n/block)).Perm(block)[0] == n%block
}

// Sample returns a split with a fixed random subset of n evaluation examples, in file order. It
// returns s if n is not positive or s has at most n examples.
func (s *Split) Sample(n int) *Split {
	if n <= 0 || n >= len(s.Eval) {
		return s
	}
	chosen := prng.New("dpt/dataset/sample/v1", 0).Perm(len(s.Eval))[:n]
	slices.Sort(chosen)
	sample := *s
	sample.Eval = nil
	for _, i := range chosen {
		sample.Eval = append(sample.Eval, s.Eval[i])
	}
	return &sample
}
