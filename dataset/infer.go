package dataset

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"io/fs"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"unicode"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/internal/setting"
)

// splitColumns are the usual names of a column that assigns each row to a split.
var splitColumns = []string{"split", "Split", "set", "subset", "partition"}

// longTarget is the mean number of words above which targets are scored with ROUGE, because exact
// matches become too rare to tell two models apart.
const longTarget = 15

// Inference configures [InferConfig].
type Inference struct {
	File     string // File is the training file. If it is empty, the split is found by its name.
	Classify bool   // Classify makes the answers labels instead of free text.
	HasVal   bool   // HasVal is set if the caller supplies a validation split.
	Logger   *slog.Logger
}

// InferConfig completes d from the training split. It infers the labels and their encoding, and
// returns an error if the answers are unlikely to be classes. It looks for a validation split, and
// enables Holdout if there is none and there are enough rows. If the training split contradicts d's
// dialect, the error wraps a *[DialectError].
func InferConfig(fsys fs.FS, d TaskConfig, opt Inference) (TaskConfig, error) {
	log := cmp.Or(opt.Logger, slog.New(slog.DiscardHandler))
	d, err := d.withMessages()
	if err != nil {
		return d, err
	}
	if opt.File != "" {
		d.Files = map[string]string{splitTrain: "./" + opt.File}
	}

	if err := d.inferSplitColumn(fsys, log); err != nil {
		return d, err
	}

	if !opt.Classify && d.Messages == "" {
		if err := d.inferConversation(fsys, log); err != nil {
			return d, err
		}
	}

	column := labelColumn{counts: map[string]int{}, log: log.With("column", d.Answer)}
	var targets, words, items, distinctItems int
	held := newHoldout(d, opt.Classify)
	var hasEmptyTarget bool
	required := append([]string{d.Answer}, held.fields...)

	_, err = d.scan(fsys, nil, func(o rows.Object) {
		for _, name := range required {
			if _, ok := o.Find(name); !ok {
				failMissingColumn(o, name)
				return
			}
		}

		held.add(o)
		if opt.Classify {
			value, _ := labelText(o, d.Answer, nil)
			if len(column.counts) == 0 {
				column.first = value
			}
			column.counts[value]++
		} else if d.Messages == "" {
			for _, target := range d.references(o, splitTrain) {
				hasEmptyTarget = hasEmptyTarget || isEmptyText(target)
				targets++
				words += len(strings.Fields(target))
				if d.TargetList == ListSequence && !isEmptyText(target) {
					items += strings.Count(target, listSeparator) + 1
					distinctItems += len(itemsOf(target, nil))
				}
			}
		}
	})
	if err != nil {
		return d, err
	}

	d.StrictLabels = opt.Classify
	if opt.Classify {
		if err := column.infer(&d); err != nil {
			return d, setting.Errorf("column %q %w", d.Answer, err)
		}
	}
	switch {
	case d.Metrics != nil:
	case 4*distinctItems < 3*items: // Lists with many repeats, such as one tag per word, are not sets.
		d.Metrics = []string{"exact_match", "f1"}
	case words > longTarget*targets && d.TargetList != ListSequence:
		d.Metrics = longTextMetrics()
		if hasEmptyTarget { // ROUGE gives no credit for a correct empty prediction.
			d.Metrics = []string{"f1", "exact_match"}
		}
	}

	if !opt.HasVal {
		opt.HasVal, err = d.findVal(fsys, opt.File, log)
		if err != nil {
			return d, err
		}
	}

	d.Holdout = !opt.HasVal && held.selectsAny()
	return d.complete()
}

// failMissingColumn records that a row lacks a column, with the remedy for the row's format.
func failMissingColumn(o rows.Object, name string) {
	if !o.Loose {
		o.Fail("column %q is %w; the row has %s; name one of those, or add it to every row",
			name, ErrMissing, o.FieldNames())
		return
	}
	o.Fail("column %q is %w; the row has %s; if the file has no header, set %s; if it has another separator, set %s",
		name, ErrMissing, o.FieldNames(), rows.ColumnsOption, rows.DelimiterOption)
}

// scan calls visit for each training row, and returns the names of the files. Besides the task's
// fields, the rows have the columns in extra.
func (d TaskConfig) scan(fsys fs.FS, extra []string, visit func(rows.Object)) ([]string, error) {
	d.Dialect = d.AllExplicit() // The user chose the options for the training split.
	task, err := NewTask(d)
	if err != nil {
		return nil, err
	}

	files, err := findSplit(fsys, task, splitTrain)
	if err != nil {
		return nil, err
	}
	defer files.close()

	r := newSplitReader(task, splitTrain, DPT, nil)
	r.extra = extra
	r.keep = func(o rows.Object) bool {
		visit(o)
		return false
	}

	for _, name := range files.names {
		if err := r.readFile(files.fsys, name, rows.MaxRow); err != nil {
			return nil, err
		}
	}
	return files.names, nil
}

// inferConversation makes a task conversational if its input column holds messages. Otherwise it
// warns about the columns that would be part of a conversation.
func (d *TaskConfig) inferConversation(fsys fs.FS, log *slog.Logger) error {
	source, err := parsePattern(d.Source)
	if err != nil {
		return err
	}

	fields := source.fields()
	isVerbatim := len(fields) == 1 && d.Source == "{"+fields[0]+"}"
	related := []string{toolsField, systemField, contextField, inputField, historyField}
	ignored := map[string]bool{}
	conversational := isVerbatim
	_, err = d.scan(fsys, related, func(o rows.Object) {
		conversational = conversational && holdsMessages(o, fields[0])
		for _, name := range related {
			if !isBlank(o, name) && !slices.Contains(fields, name) && name != d.Answer {
				ignored[name] = true
			}
		}
	})
	if err != nil {
		return err
	}

	if conversational {
		d.Messages = fields[0]
		d.Completion = d.Answer
	} else if len(ignored) > 0 {
		log.Warn("ignoring columns that usually belong to the prompt; name them as text columns to use them",
			"columns", strings.Join(slices.Sorted(maps.Keys(ignored)), ","))
	}
	return nil
}

// inferSplitColumn sets SplitColumn if a column assigns the training file's rows to several splits.
func (d *TaskConfig) inferSplitColumn(fsys fs.FS, log *slog.Logger) error {
	found := map[[2]string]bool{} // The keys are a column and a split, or "" for another value.
	files, err := d.scan(fsys, splitColumns, func(o rows.Object) {
		for _, column := range splitColumns {
			found[[2]string{column, splitIn(o, column)}] = true
		}
	})
	if err != nil {
		return err
	}

	for _, column := range splitColumns {
		if column == d.Answer {
			continue
		}

		has := func(split string) bool { return found[[2]string{column, split}] }
		hasOtherValue := has("")
		hasHeldOut := has(splitVal) || has(splitTest)
		if hasOtherValue && (has(splitTrain) || hasHeldOut) {
			log.Warn("ignoring a column that names splits, so all rows are training examples; to use it, give "+
				"every row the value train, val or test", "column", column)
		}
		if hasOtherValue || !has(splitTrain) || !hasHeldOut {
			continue
		}

		d.SplitColumn = column
		d.Files = map[string]string{}
		for split := range splitNames {
			if has(split) && len(files) == 1 {
				d.Files[split] = "./" + files[0]
			}
		}
	}

	return nil
}

// findVal reports whether the data has a validation split, and records its file in d if the
// default names would not find it.
func (d *TaskConfig) findVal(fsys fs.FS, file string, log *slog.Logger) (bool, error) {
	task, err := NewTask(*d)
	if err != nil {
		return false, err
	}
	if d.Files[splitVal] != "" {
		return true, nil
	}
	if file == "" {
		return HasSplit(fsys, task, splitVal)
	}

	task, err = task.InFile(fsys, file, splitVal)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}

	name := task.spec.Files[splitVal]
	if name == "./"+file && !holdsSplit(fsys, file, splitVal, d.Dialect) {
		return false, nil
	}

	if name != "./"+file && SplitOfFile(file) != splitTrain {
		// Unless the file is named as a training split, the files beside it may be unrelated.
		if _, err := Load(fsys, task, splitVal, ""); err != nil {
			log.Warn("ignoring a validation file that does not match the training file", "reason", err)
			return false, nil
		}
	}

	if name != "" {
		log.Info("found a validation split", "file", displayPath(fsys, name))
		d.Files[splitVal] = name
	}
	return true, nil
}

// InputKey identifies an input regardless of its case and spacing.
func InputKey(text string) [16]byte {
	words := strings.Fields(strings.ToLower(text))
	sum := sha256.Sum256([]byte(strings.Join(words, " ")))
	return [16]byte(sum[:])
}

// endingOf returns the last words of an input, which are equal for inputs with the same key.
func endingOf(text string) string {
	var ending string
	for range 4 {
		text = strings.TrimRightFunc(text, unicode.IsSpace)
		rest := strings.TrimRightFunc(text, func(r rune) bool { return !unicode.IsSpace(r) })
		ending += text[len(rest):]
		text = rest
	}
	return strings.ToLower(ending)
}

// Overlap counts the examples of s whose input is also that of a training example, regardless of
// case and spacing. t may be nil.
func (s *Split) Overlap(t *Training) (n int) {
	if t == nil {
		return 0
	}

	inputs := map[[16]byte]int{}
	endings := map[string]bool{} // Most inputs differ there already, which is cheaper to find.
	for _, e := range s.Eval {
		inputs[InputKey(e.Source)]++
		endings[endingOf(e.Source)] = true
	}

	for i := range t.Len() {
		source := t.At(i).Source
		if !endings[endingOf(source)] {
			continue
		}
		key := InputKey(source)
		n += inputs[key]
		delete(inputs, key)
	}
	return n
}
