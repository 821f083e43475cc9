package dataset

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/assert"

	"github.com/dptune/dpt/dataset/internal/rows"
)

func TestMarkPronoun(t *testing.T) {
	for _, c := range []struct {
		name, text string
		pronoun    span
		dpt, t5    string
	}{
		{"plain", "Tom asked if he could go.", span{"he", 3}, "Tom asked if * he * could go.",
			"Tom asked if *he* could go."},
		{"first word", "They saw it.", span{"They", 0}, "* They * saw it.", "*They* saw it."},
		{"last word", "Ann saw it", span{"it", 2}, "Ann saw * it *", "Ann saw *it*"},
		{"comma follows", `"Good for him," said Tom. `, span{"him", 2}, `"Good for * him *," said Tom. `,
			`"Good for *him* ," said Tom.`},
		{"quote before", `Tom said "he left" and went.`, span{"he", 2}, `Tom said "* he * left" and went.`,
			`Tom said "*he* left" and went.`},
		{"index one short", "They might use it , but why.", span{"it", 2}, "They might use * it * , but why.",
			"They might use *it* , but why."},
		{"two spaces", "Tom ran.  Then he sat as he ran.", span{"he", 4}, "Tom ran.  Then * he * sat as he ran.",
			"Tom ran.  Then *he* sat as he ran."},
		{"not inside words", "The sheep said she left.", span{"she", 1}, "The * she *ep said she left.",
			"The sheep said *she* left."},
		{"two words", "Tom said that man left.", span{"that man", 2}, "Tom said * that man * left.",
			"Tom said *that man* left."},
		{"absent", "Tom left.", span{"it", 1}, "", ""},
	} {
		assert.Equalf(t, c.dpt, markDPT(c.text, c.pronoun), "%s: DPT marks", c.name)
		assert.Equalf(t, c.t5, markT5(c.text, c.pronoun), "%s: T5 marks", c.name)
	}
}

func TestWSCSpanIsCorrected(t *testing.T) {
	for _, c := range []struct{ name, text, span, want string }{
		{"already there", "Ann and the Dog", "the Dog", "the Dog"},
		{"lower case in the text", "In the sun", "The sun", "the sun"},
		{"upper case in the text", "In The sun", "the sun", "The sun"},
		{"full stop", "In the sun he sat", "The sun.", "the sun"},
		{"line end", "In the sun he", "The\nsun", "the sun"},
		{"not correctable", "In the big sun", "The sun", "The sun"},
	} {
		o := rows.Parse([]byte(`{"span1_text": ` + strconv.Quote(c.span) + `, "span1_index": 1}`))
		got := wscSpan(o, "span1", c.text)
		assert.Equal(t, c.want, got.text, c.name)
		assert.True(t, o.OK(), c.name)
	}
}

func TestClozeQuery(t *testing.T) {
	for _, c := range []struct {
		name, text string
		pronoun    span
		want       string
	}{
		{"one sentence", "Tom asked if he could go.", span{"he", 3}, "Tom asked if @placeholder could go."},
		{"a middle sentence", "Tom ran. He sat! Ann left.", span{"He", 2}, "@placeholder sat!"},
		{"the last word", "Ann saw it. Tom left.", span{"it", 2}, "Ann saw @placeholder."},
		{"a possessive", "Tom ran. His dog sat.", span{"His", 2}, "@placeholder's dog sat."},
		{"her", "Ann met her there.", span{"her", 2}, "Ann met @placeholder there."},
		{"titles", "Mr. Ax met Dr. K. Bo, and he sat.", span{"he", 7}, "Mr. Ax met Dr. K. Bo, and @placeholder sat."},
		{"a closing quote", `Tom said "Go." Then he sat.`, span{"he", 4}, "Then @placeholder sat."},
		{"the nearest of two", "Then he ran. Then he sat.", span{"he", 4}, "Then @placeholder sat."},
		{"absent", "Tom left.", span{"it", 1}, ""},
	} {
		assert.Equal(t, c.want, clozeQuery(c.text, c.pronoun), c.name)
	}
}

func TestWSCInTheFormatOfReCoRD(t *testing.T) {
	e := mustLoadLines(t, "wsc", "val", Record, lineOf["wsc"]).Eval[0]

	const want = "record query: Ann thanked the girls because @placeholder helped. " +
		"passage: Ann thanked the girls because they helped."
	assert.Equal(t, want, e.Source)
	assert.Equal(t, "the girls", e.Target)
}
