package dataset

import (
	"fmt"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// parseMultiRC adds one example per answer. Each question object forms its own group, even if two
// share an idx.
func parseMultiRC(b *builder, o rows.Object) {
	if !o.Has("passage") && o.Has("paragraph") {
		parseMultiRCAnswer(b, o)
		return
	}

	passageIdx := o.Int("idx")
	passage := o.Object("passage")
	paragraph := passage.Text("text")
	for _, q := range passage.Objects("questions") {
		question := q.Text("question")
		questionIdx := q.Int("idx")
		if !o.OK() {
			return
		}

		group := b.id(fmt.Sprintf("%d/%d", passageIdx, questionIdx))
		for _, a := range q.Objects("answers") {
			b.addMultiRCAnswer(a, group, a.Int("idx"), question, a.Text("text"), paragraph)
			if !o.OK() {
				return
			}
		}
	}
}

// parseMultiRCAnswer parses a row in the Hugging Face layout, which has one answer per row.
func parseMultiRCAnswer(b *builder, o rows.Object) {
	question := o.Text("question")
	answer := o.Text("answer")
	paragraph := o.Text("paragraph")
	if b.inference {
		b.addMultiRCAnswer(o, "", 0, question, answer, paragraph)
		return
	}

	idx := o.Object("idx")
	base := fmt.Sprintf("%d/%d", idx.Int("paragraph"), idx.Int("question"))
	answerIdx := idx.Int("answer")
	if !o.OK() {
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
func (b *builder) addMultiRCAnswer(o rows.Object, group string, idx int, question, answer, paragraph string) {
	class := -1
	if !b.inference {
		class = rowClass(o, "label", b.spec)
	}
	b.checkLabel(o, "label", class >= 0, wantBit)
	if !o.OK() {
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
var (
	lineBreak = strings.NewReplacer("<br>", " ")
	bold      = strings.NewReplacer("<b>", "", "</b>", "")
)

func removeMarkup(text string) string { return bold.Replace(lineBreak.Replace(text)) }
