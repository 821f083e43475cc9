package dataset

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/internal/setting"
)

// These are the values of TaskConfig.TargetList.
const (
	// ListSequence joins the items of a list with TaskConfig.ListSeparator to form one target.
	ListSequence = "sequence"
	// ListReferences trains on the first item, and scores a prediction against the closest one.
	ListReferences = "references"
)

// TargetLists lists the values of TaskConfig.TargetList.
var TargetLists = []string{ListSequence, ListReferences}

const targetListOption setting.Name = "target_list"

// referenceFields hold alternative references in the layouts of SQuAD, TriviaQA and GEM.
var referenceFields = []string{"answers.text", "answer.aliases", "references"}

// checkTargetList validates TargetList and ListSeparator.
func (d TaskConfig) checkTargetList() error {
	splitsItems := slices.ContainsFunc(d.Metrics, func(name string) bool { return strings.HasPrefix(name, "item_") })
	switch {
	case d.ListSeparator != "" && (d.Messages != "" || d.Rules != ""):
		return errors.New("list_separator does not apply to conversations or to SuperGLUE's rules; omit it")
	case d.listSeparator() != listSeparator && splitsItems:
		return errors.New("the item metrics split a list at commas, so list_separator excludes them; choose f1 instead")
	case d.TargetList == "":
		return nil
	case !slices.Contains(TargetLists, d.TargetList):
		return setting.Errorf("%s is %s, want sequence or references", targetListOption, rows.Clip(d.TargetList))
	case len(d.Labels) > 0 || d.Messages != "" || d.Rules != "":
		return setting.Errorf("%s applies only to a column of free text; omit it", targetListOption)
	}
	return nil
}

// references returns the correct outputs for a row of a free-text task, or nil if its answer is
// missing or null. An empty text or list means that the correct output is empty.
func (d TaskConfig) references(o rows.Object, split string) []string {
	raw, ok := o.Find(d.Answer)
	if !ok || string(raw) == "null" {
		return nil
	}

	items := d.targetItems(o)
	switch {
	case !checkTargetSize(o, d.Answer, items...):
		return nil
	case len(items) <= 1 || d.TargetList == ListSequence:
		return []string{strings.Join(items, d.listSeparator())}
	case d.TargetList == ListReferences || slices.Contains(referenceFields, d.Answer):
	case d.Name == Pairs && split != splitTrain: // Converted splits list their references there.
	case d.Name == Pairs:
		o.Fail("field %q is a list; name the columns instead of the task, and set %s to sequence or references",
			o.Path(d.Answer), targetListOption)
	default:
		o.Fail("field %q is a list of %d items; set %s to sequence to generate all of them in order, or to "+
			"references if each one is a correct answer", o.Path(d.Answer), len(items), targetListOption)
	}
	return items
}

// targetItems returns the items of a row's target, which is one item unless it is a list.
func (d TaskConfig) targetItems(o rows.Object) []string {
	raw, _ := o.Find(d.Answer)
	items := o.Literals(d.Answer)
	if d.TargetList != "" && bytes.HasPrefix(raw, []byte(`"[`)) { // A CSV file holds a list as text.
		if listed, _, certain := parseList(items[0]); certain {
			if len(listed) > rows.MaxItems {
				o.Fail("field %q %w", o.Path(d.Answer), rows.ErrTooManyItems)
				return nil
			}
			return listed
		}
	}
	return items
}

// isEmptyText reports whether a text has only white space.
func isEmptyText(text string) bool { return strings.TrimSpace(text) == "" }

// HasEmptyTarget reports whether the only correct output of a free-text example is empty.
func (e Example) HasEmptyTarget() bool { return len(e.Answers) == 1 && isEmptyText(e.Answers[0]) }

// unlabelBlankTest treats a test split whose answers are all empty as unlabeled.
func (s *Split) unlabelBlankTest() {
	hasTarget := func(e Example) bool { return !e.HasEmptyTarget() }
	if s.Name != splitTest || slices.ContainsFunc(s.Eval, hasTarget) {
		return
	}

	s.Labeled = false
	s.Train = nil
	for i := range s.Eval {
		s.Eval[i].Answers = nil
	}
}

// MapReferences returns a copy of the split that is scored against rewrite(r) for each reference r.
func (s *Split) MapReferences(rewrite func(string) string) *Split {
	mapped := *s
	mapped.Eval = slices.Clone(s.Eval)
	for i, e := range s.Eval {
		mapped.Eval[i].Answers = slices.Clone(e.Answers)
		for k, answer := range e.Answers {
			mapped.Eval[i].Answers[k] = rewrite(answer)
		}
	}
	return &mapped
}

// WithScoring returns the task with other values of TaskConfig.Metrics and TaskConfig.TargetList.
// An empty argument keeps the task's value.
func (t Task) WithScoring(metrics []string, targetList string) (Task, error) {
	if metrics == nil && targetList == "" {
		return t, nil
	}

	s := *t.spec
	s.TargetList = cmp.Or(targetList, s.TargetList)
	if metrics != nil {
		s.Metrics = metrics
	}
	return Task{&s}, cmp.Or(s.checkTargetList(), s.compileMetrics())
}
