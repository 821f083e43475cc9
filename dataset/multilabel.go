package dataset

import (
	"slices"
	"strings"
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
	texts := strings.Split(text, labelSeparator)
	for class, label := range s.labels(tmpl) {
		if slices.Contains(texts, label) {
			classes = append(classes, int32(class))
		}
	}
	return classes
}
