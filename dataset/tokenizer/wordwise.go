package tokenizer

import (
	"strings"
	"unicode/utf8"

	"github.com/rivo/uniseg"
)

// This file segments text like the Unigram model of the tokenizers library, which is the reference
// for encoders. The package documentation lists how that differs from SentencePiece.

// appendWords encodes text that has no unnormalized added tokens.
func (t *sentencePiece) appendWords(ids []int32, text string, first bool) []int32 {
	n := t.norm
	around := t.norm.around
	encode := func(ids []int32, text string) []int32 {
		words := []string{strings.ReplaceAll(text, " ", space)}
		if !around.kept {
			words = strings.FieldsFunc(text, isSpace)
		}

		for _, word := range words {
			prefixed := n.dummyPrefix && (first || !around.firstOnly)
			if prefixed && word != "" && !strings.HasPrefix(word, space) {
				word = space + word
			}

			for word != "" { // Each "▁" starts a word.
				end := len(word)
				if i := strings.Index(word[1:], space); i >= 0 {
					end = 1 + i
				}
				ids = t.model.appendWord(ids, word[:end])
				word = word[end:]
			}
		}

		first = false
		return ids
	}

	text = n.rewrite(text)
	if t.normalSpecials != nil {
		return t.normalSpecials.split(ids, text, encode)
	}
	return encode(ids, text)
}

// rewriteGraphemes replaces each short grapheme that starts with a rule's left side by the result
// of the shortest such rule, and otherwise each of its characters.
func (m *charsmap) rewriteGraphemes(text string) string {
	var out strings.Builder
	tryRewrite := func(s string) bool {
		for end := 1; end <= len(s); end++ {
			if form, n := m.longest(s[:end]); n > 0 {
				out.WriteString(form)
				return true
			}
		}
		return false
	}

	const shortGrapheme = 6 // A short grapheme has fewer bytes than this.
	state := -1
	for text != "" {
		var grapheme string
		grapheme, text, _, state = uniseg.FirstGraphemeClusterInString(text, state)
		if len(grapheme) < shortGrapheme && tryRewrite(grapheme) {
			continue
		}
		for _, r := range grapheme {
			if !tryRewrite(string(r)) {
				out.WriteRune(r)
			}
		}
	}

	return out.String()
}

// appendWord is like appendIDs for one word, but sums the scores in float64.
func (u *unigram) appendWord(ids []int32, word string) []int32 {
	ends := make([]best, len(word)+1)
	scores := make([]float64, len(word)+1)
	extend := func(start, n int, id int32, score float32) {
		if sum := scores[start] + float64(score); ends[start+n].n == 0 || sum > scores[start+n] {
			ends[start+n] = best{id: id, n: int32(n)}
			scores[start+n] = sum
		}
	}

	units := u.pieces.units
	for start := 0; start < len(word); {
		_, width := utf8.DecodeRuneInString(word[start:])
		whole := false // This is set if a piece matches exactly this character.
		cur := uint32(0)
		for i := start; i < len(word); i++ {
			next := units[cur].base ^ uint32(word[i])
			if units[next].check != cur {
				break
			}

			cur = next
			if units[cur].id >= 0 {
				length := i + 1 - start
				extend(start, length, units[cur].id, units[cur].score)
				whole = whole || length == width
			}
		}

		if !whole {
			extend(start, width, u.unk, u.unkScore)
		}
		start += width
	}

	return u.backtrack(ids, []byte(word), &lattice{ends: ends})
}
