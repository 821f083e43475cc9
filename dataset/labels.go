package dataset

import (
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// rowClass returns the index of the label in a field, or -1 if the row is unlabeled. The field may
// hold a Label.Data value or, as in Hugging Face datasets, a class index with -1 for unlabeled.
// Booleans map to 1 and 0.
func rowClass(o rows.Object, field string, task *TaskConfig) int {
	labels := task.Labels
	raw, ok := o.Find(field)
	if !ok || string(raw) == "null" {
		return -1
	}
	text, ok := rows.PlainText(raw)
	if !ok {
		o.Fail("field %q is %s, want %s", o.Path(field), rows.Describe(raw), wantLabel(labels))
		return -1
	}
	at := func(text string) int { return slices.IndexFunc(labels, func(l Label) bool { return l.Data == text }) }
	if class := at(text); class >= 0 {
		return class
	}
	isNumeral := o.Loose || rows.IsNumber(raw[0])
	if len(labels) == 2 {
		switch strings.ToLower(text) {
		case "false":
			text, isNumeral = "0", true
		case "true":
			text, isNumeral = "1", true
		}
	}
	if class := at(text); class >= 0 && isNumeral {
		return class
	}
	numbered := slices.ContainsFunc(labels, func(l Label) bool { _, err := strconv.Atoi(l.Data); return err == nil })
	n, err := strconv.Atoi(text)
	switch {
	case isNumeral && err == nil && n == -1, o.Loose && text == "":
		return -1
	case isNumeral && err == nil && !numbered && !task.StrictLabels && n >= 0 && n < len(labels):
		return n
	}
	o.Fail("field %q is %s, want %s", o.Path(field), rows.Describe(raw), wantLabel(labels))
	return -1
}

// rowBinary returns the class of a label that is true or false.
func rowBinary(o rows.Object, field string) int { return rowClass(o, field, trueOrFalse) }

var trueOrFalse = &TaskConfig{Labels: []Label{{Data: "false"}, {Data: "true"}}}
