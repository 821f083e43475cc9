package dataset

import (
	"fmt"
	"strings"
)

// parseMultiRC adds one example per answer. Each question object forms its own group, even if two
// share an idx.
func parseMultiRC(b *builder, o object) {
	if !o.has("passage") && o.has("paragraph") {
		parseMultiRCAnswer(b, o)
		return
	}
	passageIdx := o.integer("idx")
	passage := o.object("passage")
	paragraph := passage.text("text")
	for _, q := range passage.objects("questions") {
		question := q.text("question")
		questionIdx := q.integer("idx")
		if !o.ok() {
			return
		}
		group := b.id(fmt.Sprintf("%d/%d", passageIdx, questionIdx))
		for _, a := range q.objects("answers") {
			b.addMultiRCAnswer(a, group, a.integer("idx"), question, a.text("text"), paragraph)
			if !o.ok() {
				return
			}
		}
	}
}

// parseMultiRCAnswer parses a row in the Hugging Face layout, which has one answer per row.
func parseMultiRCAnswer(b *builder, o object) {
	question, answer, paragraph := o.text("question"), o.text("answer"), o.text("paragraph")
	if b.inference {
		b.addMultiRCAnswer(o, "", 0, question, answer, paragraph)
		return
	}
	idx := o.object("idx")
	base := fmt.Sprintf("%d/%d", idx.integer("paragraph"), idx.integer("question"))
	answerIdx := idx.integer("answer")
	if !o.ok() {
		return
	}
	if b.groups == nil {
		b.groups = map[string]string{}
	}
	key := base + "\n" + question
	if b.groups[key] == "" {
		b.groups[key] = b.id(base)
	}
	b.addMultiRCAnswer(o, b.groups[key], answerIdx, question, answer, paragraph)
}

// addMultiRCAnswer adds the example for one answer, whose label is in o.
func (b *builder) addMultiRCAnswer(o object, group string, idx int, question, answer, paragraph string) {
	class := -1
	if !b.inference {
		class = o.class("label", &b.spec.TaskConfig)
	}
	b.checkLabel(o, "label", class >= 0, wantBit)
	if !o.ok() {
		return
	}
	e := b.example(fmt.Sprintf("%s/%d", group, idx), map[string]string{
		"question":  removeMarkup(question),
		"answer":    removeMarkup(answer),
		"paragraph": removeMarkup(paragraph),
	})
	e.Group = group
	b.addClassExample(e, class)
}

// lineBreak and bold strip MultiRC's HTML tags, as the T5 and DPT reference implementations do.
var lineBreak, bold = strings.NewReplacer("<br>", " "), strings.NewReplacer("<b>", "", "</b>", "")

func removeMarkup(text string) string { return bold.Replace(lineBreak.Replace(text)) }
