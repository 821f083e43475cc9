package tokenizer

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/ucd"
)

// specials finds added tokens in text by leftmost-longest match, as Transformers does.
type specials struct {
	tokens []addedToken
	find   *trie // find maps to indices in tokens. It is nil if there are none.
	starts string
	space  func(rune) bool // space defines white space for LStrip and RStrip.

	skipsSpecial bool // skipsSpecial leaves the special tokens in the text, and finds only the others.
}

func newSpecials(tokens []addedToken, space func(rune) bool) (*specials, error) {
	s := &specials{tokens: tokens, space: space}
	if len(tokens) == 0 {
		return s, nil
	}

	keys := make([]trieKey, len(tokens))
	var starts []byte
	for i, t := range tokens {
		keys[i] = trieKey{text: t.Content, id: int32(i)}
		if t.Content != "" {
			starts = append(starts, t.Content[0])
		}
	}

	slices.Sort(starts)
	s.starts = string(slices.Compact(starts))
	find, err := newTrie(keys)
	if err != nil {
		return nil, err
	}

	s.find = find
	return s, nil
}

// next finds the first token in text[from:]. It returns the preceding text, the token and the
// offset after it, excluding stripped white space. If there is no token, before is the remaining
// text.
func (s *specials) next(text string, from int) (before string, token *addedToken, after int) {
	for at := from; at < len(text) && s.find != nil; {
		skip := s.indexStart(text[at:])
		if skip < 0 {
			break
		}

		at += skip
		i, n := s.find.longest(text[at:])
		if n == 0 {
			at++
			continue
		}

		token := &s.tokens[i]
		end := at + n
		insideWord := token.SingleWord && (endsInWord(text[:at]) || startsWithWord(text[end:]))
		if insideWord || (token.Special && s.skipsSpecial) {
			at = end
			continue
		}

		before = text[from:at]
		if token.LStrip {
			before = strings.TrimRightFunc(before, s.space)
		}

		after = end
		if token.RStrip {
			after = len(text) - len(strings.TrimLeftFunc(text[end:], s.space))
		}
		return before, token, after
	}
	return text[from:], nil, len(text)
}

// split appends the IDs of the tokens in text, and has encode append those of the text around them.
func (s *specials) split(ids []int32, text string, encode func(ids []int32, text string) []int32) []int32 {
	for at := 0; at < len(text); {
		before, token, after := s.next(text, at)
		ids = encode(ids, before)
		at = after
		if token != nil {
			ids = append(ids, token.ID)
		}
	}
	return ids
}

// indexStart returns the first offset at which a token could start, or -1.
func (s *specials) indexStart(text string) int {
	if len(s.starts) == 1 { // All of T5's tokens start with "<".
		return strings.IndexByte(text, s.starts[0])
	}
	for i := range len(text) {
		if strings.IndexByte(s.starts, text[i]) >= 0 {
			return i
		}
	}
	return -1
}

// isSpace is white space for the fast tokenizers: \s of Rust's regex crate.
func isSpace(r rune) bool { return unicode.IsSpace(r) }

// isWord is \w of Rust's regex crate.
func isWord(r rune) bool {
	const joiners = "\u200c\u200d"
	inWords := unicode.In(r, unicode.L, unicode.M, unicode.Nd, unicode.Nl, unicode.Pc, unicode.Other_Alphabetic)
	return (inWords && ucd.V16.Has(r)) || strings.ContainsRune(joiners, r)
}

func endsInWord(s string) bool {
	r, n := utf8.DecodeLastRuneInString(s)
	return n > 0 && isWord(r)
}

func startsWithWord(s string) bool {
	r, n := utf8.DecodeRuneInString(s)
	return n > 0 && isWord(r)
}
