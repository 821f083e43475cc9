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
