package tokenizer

import (
	"bytes"
	"fmt"
	"regexp"
	"strings"
	"unicode/utf8"
)

// space is the meta symbol (U+2581) that represents a space in pieces.
const space = "▁"

// normalizer rewrites text as SentencePiece's Normalizer does before pieces are
// looked up.
type normalizer struct {
	normSpec
	rules *charsmap // rules may be nil.
	user  *trie     // user holds the user-defined symbols, which are not normalized. It may be nil.
	// unchanged enables a fast path for the ASCII bytes that no rule or symbol affects when they
	// are followed by ASCII or the end of the text.
	unchanged [128]bool
}

// newNormalizer checks spec and prepares the tables. user holds the user-defined
// symbols; nil means none.
func newNormalizer(spec normSpec, user *trie) (*normalizer, error) {
	n := &normalizer{normSpec: spec, user: user}
	if len(spec.charsmap) > 0 {
		rules, err := parseCharsmap(spec.charsmap)
		if err != nil {
			return nil, fmt.Errorf("normalizer: %w", err)
		}
		n.rules = rules
	}

	for c := range byte(len(n.unchanged)) {
		n.unchanged[c] = n.rules == nil || n.rules.unchanged(c)
		if user != nil && user.units[user.units[0].base^uint32(c)].check == 0 {
			n.unchanged[c] = false
		}
	}

	return n, nil
}

// appendNormalized appends text's normal form to dst, which must be empty (it may
// have capacity).
func (n *normalizer) appendNormalized(dst []byte, text string) []byte {
	if n.trimSpaces {
		for text != "" {
			first, width := n.prefix(text)
			if first != " " {
				break
			}
			text = text[width:]
		}
	}

	if text == "" {
		return dst
	}

	ws := " "
	if n.escapeSpaces {
		ws = space
	}
	if n.dummyPrefix && !n.spaceIsSuffix {
		dst = append(dst, ws...)
	}

	// skip is set after a space, to collapse runs.
	skip := n.trimSpaces
	for i := 0; i < len(text); {
		nextIsASCII := i+1 == len(text) || text[i+1] < utf8.RuneSelf
		if c := text[i]; c < utf8.RuneSelf && n.unchanged[c] && nextIsASCII {
			i++
			switch {
			case c != ' ':
				dst = append(dst, c)
				skip = false
			case !skip:
				dst = append(dst, ws...)
				skip = n.trimSpaces
			}
			continue
		}

		out, width := n.prefix(text[i:])
		i += width
		for skip && out != "" && out[0] == ' ' {
			out = out[1:]
		}

		if out == "" {
			continue
		}

		for j := range len(out) {
			if out[j] == ' ' {
				dst = append(dst, ws...)
			} else {
				dst = append(dst, out[j])
			}
		}

		skip = n.trimSpaces && out[len(out)-1] == ' '
	}

	if n.trimSpaces {
		// As in SentencePiece, a literal trailing "▁" is also removed.
		for bytes.HasSuffix(dst, []byte(ws)) {
			dst = dst[:len(dst)-len(ws)]
		}
	}

	if n.dummyPrefix && n.spaceIsSuffix {
		dst = append(dst, ws...)
	}
	return dst
}

// rewrite applies the normalization rules but preserves spaces. Normalized added tokens are matched
// against the result.
func (n *normalizer) rewrite(text string) string {
	if n.wordwise && n.rules != nil {
		text = n.rules.rewriteGraphemes(text)
	} else {
		out := make([]byte, 0, len(text))
		for i := 0; i < len(text); {
			form, width := n.prefix(text[i:])
			out = append(out, form...)
			i += width
		}
		text = string(out)
	}

	if n.around.stripRight {
		text = strings.TrimRightFunc(text, isSpace)
	}
	if n.around.runs != "" {
		text = spaceRuns.ReplaceAllLiteralString(text, n.around.runs)
	}

	return text
}

var spaceRuns = regexp.MustCompile(" {2,}")

// appendAround is like appendNormalized for a segment of rewrite's output between added tokens.
// first reports whether the segment starts the text.
func (n *normalizer) appendAround(dst []byte, text string, first bool) []byte {
	if !n.around.kept {
		return n.appendNormalized(dst, text)
	}
	text = strings.ReplaceAll(text, " ", space)
	prefixed := n.dummyPrefix && (first || !n.around.firstOnly)
	if prefixed && text != "" && !strings.HasPrefix(text, space) {
		dst = append(dst, space...)
	}
	return append(dst, text...)
}

// prefix normalizes the first rule match or character of the non-empty string s. It returns the
// result and the number of bytes consumed.
func (n *normalizer) prefix(s string) (out string, width int) {
	if n.user != nil {
		if _, width := n.user.longest(s); width > 0 {
			return s[:width], width
		}
	}
	if n.rules != nil {
		if out, width := n.rules.longest(s); width > 0 {
			return out, width
		}
	}

	if r, width := utf8.DecodeRuneInString(s); r != utf8.RuneError || width > 1 {
		return s[:width], width
	}
	return string(utf8.RuneError), 1
}
