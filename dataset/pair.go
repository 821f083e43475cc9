package dataset

import (
	"strconv"
	"strings"
)

// These phrases describe valid labels in error messages.
const (
	wantBool = "true or false"
	wantBit  = "0 or 1"
)

// parseRow adds the example for a row of a task without special rules.
func parseRow(b *builder, o object) {
	s := b.spec
	e := b.render(func(field string) string { return b.text(o, field) })
	e.ID = b.id(b.rowID(o))
	if b.inference {
		b.eval = append(b.eval, e)
		return
	}
	if s.MultiLabel {
		b.addMultiLabelExample(o, e)
		return
	}
	if len(s.TaskConfig.Labels) > 0 {
		class := o.class(s.Answer, &s.TaskConfig)
		b.checkLabel(o, s.Answer, class >= 0, wantLabel(s.TaskConfig.Labels))
		if o.ok() {
			b.addClassExample(e, class)
		}
		return
	}
	answers := o.answers(s.Answer)
	b.checkLabel(o, s.Answer, len(answers) > 0, "a text")
	if !o.ok() {
		return
	}
	e.Answers = answers
	if len(answers) > 0 {
		e.Target = answers[0]
		b.train = append(b.train, e)
	}
	b.eval = append(b.eval, e)
}

// rowID returns the value of the task's ID field, or the row number if there is none.
func (b *builder) rowID(o object) string {
	switch {
	case b.inference:
		return ""
	case b.spec.ID == "":
		return strconv.Itoa(b.rows - 1)
	case b.spec.superGLUE:
		return strconv.Itoa(o.integer(b.spec.ID))
	}
	return o.plain(b.spec.ID)
}

// text returns a field as text. SuperGLUE tasks require a JSON string. For other tasks, the items
// of a list are joined with commas.
func (b *builder) text(o object, field string) string {
	if b.spec.superGLUE {
		return o.text(field)
	}
	if raw, ok := o.find(field); ok && raw[0] == '[' {
		return strings.Join(o.answers(field), ", ")
	}
	return o.plain(field)
}

// wantLabel describes a label for an error.
func wantLabel(labels []Label) string {
	data := make([]string, len(labels))
	for i, l := range labels {
		data[i] = l.Data
	}
	if len(data) == 2 {
		return data[0] + " or " + data[1]
	}
	return "one of " + strings.Join(data, ", ")
}

// checkQuestion validates the question field of a COPA row.
func checkQuestion(o object) {
	if question := o.text("question"); question != "cause" && question != "effect" {
		o.fail("field %q is the string %s, want \"cause\" or \"effect\"", "question", clip(question))
	}
}
