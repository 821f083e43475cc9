package dataset

import (
	"bytes"
	"crypto/sha256"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/ucd"
)

// InputKey identifies an input regardless of its case and spacing.
func InputKey(text string) [16]byte {
	words := make([]byte, 0, 512) // It holds the words in lower case, with one space between them.
	if len(text) > cap(words) {
		words = make([]byte, 0, len(text))
	}

	previous := byte(' ')
	for i := 0; i < len(text); i++ {
		c := text[i]
		if c < utf8.RuneSelf {
			c = foldedASCII[c]
		} else {
			r, size := utf8.DecodeRuneInString(text[i:])
			i += size - 1
			if r = fold(r); r >= utf8.RuneSelf {
				words, previous = utf8.AppendRune(words, r), 0
				continue
			}
			c = byte(r)
		}

		// One test instead of two, because the first alone would be mispredicted at most spaces.
		if (c^' ')|(previous^' ') != 0 {
			words = append(words, c)
		}
		previous = c
	}
	words = bytes.TrimSuffix(words, []byte(" "))
	sum := sha256.Sum256(words)
	return [16]byte(sum[:])
}

// fold returns a character in lower case, or a space for any white space.
func fold(r rune) rune {
	if unicode.IsSpace(r) {
		return ' '
	}
	return ucd.V15.ToLower(r)
}

var foldedASCII = func() (folded [utf8.RuneSelf]byte) {
	for c := range folded {
		folded[c] = byte(fold(rune(c)))
	}
	return folded
}()

// CopyKey is like [InputKey], but also ignores whether accents are composed. A holdout cannot use it,
// because rows that a stored adapter was trained on would move into the holdout.
func CopyKey(text string) [16]byte { return InputKey(ucd.V15.NFC(text)) }

// endingOf returns the last words of an input, which are equal for inputs with the same [CopyKey].
func endingOf(text string) string {
	var ending string
	for range 4 {
		text = strings.TrimRightFunc(text, unicode.IsSpace)
		rest := strings.TrimRightFunc(text, func(r rune) bool { return !unicode.IsSpace(r) })
		ending += ucd.V15.NFC(text[len(rest):])
		text = rest
	}
	return strings.Map(fold, ending)
}

// Overlap counts the examples of s whose input is also that of a training example, regardless of
// case, spacing and the composition of accents. t may be nil.
func (s *Split) Overlap(t *Training) (n int) {
	if t == nil {
		return 0
	}

	inputs := map[[16]byte]int{}
	endings := map[string]bool{} // Most inputs differ there already, which is cheaper to find.
	for _, e := range s.Eval {
		inputs[CopyKey(e.Source)]++
		endings[endingOf(e.Source)] = true
	}

	for i := range t.Len() {
		source := t.At(i).Source
		if !endings[endingOf(source)] {
			continue
		}
		key := CopyKey(source)
		n += inputs[key]
		delete(inputs, key)
	}
	return n
}

// Copies counts the examples of s that equal, in input and target, a training example whose input occurs
// only once. An input that repeats within training, such as "yes", is expected in any other split too.
func (s *Split) Copies(t *Training) (n int) {
	type seen struct {
		uses   int
		target [16]byte
	}
	trained := map[[16]byte]seen{}
	for i := range t.Len() {
		e := t.At(i)
		key := CopyKey(e.Source)
		trained[key] = seen{trained[key].uses + 1, CopyKey(e.Target)}
	}

	for _, e := range s.Eval {
		if trained[CopyKey(e.Source)] == (seen{1, CopyKey(e.Target)}) {
			n++
		}
	}
	return n
}
