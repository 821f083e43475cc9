package dataset

import (
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/rows"
)

// checkSpans validates the word offsets of a WiC row.
func checkSpans(o rows.Object) {
	checkSpan(o, "start1", "end1", o.Text("sentence1"))
	checkSpan(o, "start2", "end2", o.Text("sentence2"))
}

// checkSpan checks that two fields delimit a non-empty, half-open character range of text.
func checkSpan(o rows.Object, startField, endField, text string) {
	start := o.Int(startField)
	end := o.Int(endField)
	n := utf8.RuneCountInString(text)
	if start < 0 || start >= n {
		o.Fail("field %q is %d, want a character of the sentence, 0 to %d", startField, start, n-1)
	}
	if end <= start || end > n {
		o.Fail("field %q is %d, want the end of a word that starts at %d in %d characters", endField, end, start, n)
	}
}
