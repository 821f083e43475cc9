package dataset

import (
	"slices"
	"strings"
	"unicode"
)

// englishWords are frequent in English and are not frequent words of other major languages.
var englishWords = strings.Fields(`about after all and any are at be because been but by can could did does don't
	from get going good got had has have here him his how i'm if into it it's its just know like make more much my
	need new not now of one only or other our out please really she should some than thank thanks that the their
	them then there these they think this time to up us very want way we well were what when where which who why
	with would you your for`)

// ForeignShare estimates the fraction of the training text that is not English, from an evenly
// spaced sample. It counts passages of about a dozen words that have no common English word or
// are mostly in another script. English keywords without sentences also count as foreign.
func (t *Training) ForeignShare() float64 {
	const (
		sample       = 2000
		passageWords = 12
	)
	isSeparator := func(r rune) bool { return !unicode.IsLetter(r) && r != '\'' }

	var passages, foreign, words, letters, latin int
	english := false
	n := min(sample, t.Len())
	for i := range n {
		text := strings.ToLower(t.At(i * t.Len() / n).Source)
		for word := range strings.FieldsFuncSeq(text, isSeparator) {
			words++
			english = english || slices.Contains(englishWords, word)
			for _, r := range word {
				letters++
				if unicode.Is(unicode.Latin, r) {
					latin++
				}
			}
		}

		// Some scripts do not separate words, so a passage may also end by its number of letters.
		complete := words >= passageWords || letters-latin >= 2*passageWords
		onlyPassage := i == n-1 && passages == 0
		if !complete && !onlyPassage {
			continue
		}

		passages++
		if !english || 2*latin < letters {
			foreign++
		}

		words = 0
		letters = 0
		latin = 0
		english = false
	}

	return float64(foreign) / float64(max(passages, 1))
}
