// Package pystr implements the rules of Python's str for white space and case, which metrics, chat
// templates and tokenizers need to match their reference implementations.
package pystr

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsSpace is Python's str.isspace, which accepts Unicode's white space and the four ASCII
// separators.
func IsSpace(r rune) bool { return unicode.IsSpace(r) || ('\x1c' <= r && r <= '\x1f') }

// Lower is Python's str.lower, which differs from strings.ToLower in two cases: U+0130 expands to
// two characters, and a word-final sigma becomes ς.
func Lower(s string) string {
	var out strings.Builder
	out.Grow(len(s))
	for i, r := range s {
		switch {
		case r == '\u0130':
			out.WriteString("i\u0307")
		case r == 'Σ' && IsFinalSigma(s[:i], s[i+len("Σ"):]):
			out.WriteRune('ς')
		default:
			out.WriteRune(unicode.ToLower(r))
		}
	}
	return out.String()
}

// IsFinalSigma reports whether a capital sigma between two texts ends a word. This is the condition
// Final_Sigma of the Unicode Standard, section 3.13.
func IsFinalSigma(before, after string) bool {
	previous, _ := utf8.DecodeLastRuneInString(strings.TrimRightFunc(before, isCaseIgnorable))
	next, _ := utf8.DecodeRuneInString(strings.TrimLeftFunc(after, isCaseIgnorable))
	return IsCased(previous) && !IsCased(next)
}

// IsCased is Unicode's property Cased.
func IsCased(r rune) bool {
	return unicode.In(r, unicode.Ll, unicode.Lu, unicode.Lt, unicode.Other_Lowercase, unicode.Other_Uppercase)
}

// isCaseIgnorable is Unicode's property Case_Ignorable: marks, format characters, modifiers, and
// the punctuation that occurs within words.
func isCaseIgnorable(r rune) bool {
	const withinWords = "'.:\u00b7\u0387\u055f\u05f4\u2018\u2019\u2024\u2027\ufe13\ufe52\ufe55\uff07\uff0e\uff1a"
	return strings.ContainsRune(withinWords, r) ||
		unicode.In(r, unicode.Mn, unicode.Me, unicode.Cf, unicode.Lm, unicode.Sk)
}
