package jinja

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/cases"
	"golang.org/x/text/language"

	"github.com/dptune/dpt/dataset/internal/pystr"
)

// titleFilter is Jinja's filter title, which finds other words than Python's method.
const titleFilter = "title filter"

// changeCase implements titleFilter and Python's upper, lower, capitalize and title. They use
// Unicode's full mappings, in which one character can become several.
func (r *rendering) changeCase(t Text, method string) Text {
	upper := caseMapping{unicode.ToUpper, cases.Upper(language.Und)}
	lower := caseMapping{unicode.ToLower, cases.Lower(language.Und)}
	initial := caseMapping{unicode.ToTitle, cases.Title(language.Und)}
	if method == titleFilter {
		initial = upper
	}

	startsWord := method != "lower"
	partStart := 0
	contextStart := 0 // The filter lowers the rest of a word without its first character.
	return t.convert(func(part string) string {
		var out strings.Builder
		for i, char := range part {
			at := partStart + i
			if char >= utf8.RuneSelf {
				r.charge(stepCost)
			}

			switch {
			case method == "upper":
				upper.write(&out, char)
			case startsWord:
				initial.write(&out, char)
			case char == 'Σ' && pystr.IsFinalSigma(t.String[contextStart:at], t.String[at+len("Σ"):]):
				out.WriteRune('ς')
			default:
				lower.write(&out, char)
			}

			if method == titleFilter && startsWord {
				_, size := utf8.DecodeRuneInString(part[i:])
				contextStart = at + size
			}
			startsWord = endsWord(method, char)
		}
		partStart += len(part)
		return out.String()
	})
}

// endsWord reports whether a method capitalizes the character after char.
func endsWord(method string, char rune) bool {
	if method == titleFilter {
		return pystr.IsSpace(char) || strings.ContainsRune("-({[<", char)
	}
	return method == "title" && !pystr.IsCased(char)
}

// caseMapping maps characters to one case.
type caseMapping struct {
	ascii func(rune) rune
	full  cases.Caser
}

func (m caseMapping) write(out *strings.Builder, char rune) {
	if char < utf8.RuneSelf || !pystr.IsCased(char) {
		out.WriteRune(m.ascii(char))
		return
	}
	out.WriteString(m.full.String(string(char)))
}
