package dataset

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// labelSeparator joins the labels of a multi-label target or prediction.
const labelSeparator = ", "

// MultiLabel reports whether an example may have any number of labels.
func (t Task) MultiLabel() bool { return t.spec != nil && t.spec.MultiLabel }

// Classes returns the class indices of a labeled example in ascending order.
func (t Task) Classes(tmpl Template, e Example) []int32 {
	if t.MultiLabel() {
		return t.spec.classSet(tmpl, e.Target)
	}
	return []int32{int32(e.Label)}
}

// ClassText returns the prediction that [Split.Score] interprets as the given classes.
func (t Task) ClassText(tmpl Template, classes []int32) string {
	texts := make([]string, len(classes))
	for i, class := range classes {
		texts[i] = t.spec.labels(tmpl)[class]
	}
	return strings.Join(texts, labelSeparator)
}

// classSet is the inverse of ClassText for a multi-label task. It ignores unknown labels.
func (s *spec) classSet(tmpl Template, text string) (classes []int32) {
	for target := range strings.SplitSeq(text, labelSeparator) {
		if class := s.targetClass(tmpl, target); class >= 0 {
			classes = append(classes, int32(class))
		}
	}
	slices.Sort(classes)
	return slices.Compact(classes)
}

// checkMultiLabel checks that a set of targets can be joined and split without ambiguity.
func checkMultiLabel(d TaskConfig, targets []string) error {
	if d.MultiLabel && (len(targets) == 0 || d.Rules != "") {
		return errors.New("multi_label needs labels and no rules")
	}
	for _, t := range targets {
		if d.MultiLabel && strings.Contains(t, ",") {
			return fmt.Errorf("multi-label target %s contains a comma; give the label another target", rows.Clip(t))
		}
	}
	return nil
}

// subsetAccuracy counts the examples whose set of labels is predicted exactly.
func subsetAccuracy(s *Split, predictions []string, add counter) {
	for i, e := range s.Eval {
		isEqual := slices.Equal(s.predictedClasses(e, predictions[i]), s.Task.Classes(s.Template, e))
		add(i, 0, oneIf(isEqual && e.Unseen == nil), 1)
	}
}

// microF1 counts the F1 of all classes in one fraction.
func microF1(s *Split, predictions []string, add counter) {
	macroF1(s, predictions, func(example, _ int, part, whole float64) { add(example, 0, part, whole) })
}
