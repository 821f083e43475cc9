package tokenizer

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/ucd"
)

// This file matches the patterns with which a byte-level BPE splits a text into words. Package regexp has
// no lookahead, and would take longer than all the rest of tokenizing.

// class is a kind of character. Each has exactly one.
type class uint8

const (
	letterClass class = iota // \p{L}
	numberClass              // \p{N}
	spaceClass               // \s
	otherClass
)

// classOf follows the regular expressions of the tokenizers library, which know Unicode 16.
func classOf(r rune) class {
	switch {
	case !ucd.V16.Has(r):
		return otherClass
	case unicode.IsLetter(r):
		return letterClass
	case unicode.IsNumber(r):
		return numberClass
	case isSpace(r):
		return spaceClass
	}
	return otherClass
}

var asciiClasses = func() (classes [utf8.RuneSelf]class) {
	for r := range classes {
		classes[r] = classOf(rune(r))
	}
	return classes
}()

// firstClass returns the class and the size of the first character of a text, which must have one.
func firstClass(text string) (_ class, size int) {
	if text[0] < utf8.RuneSelf {
		return asciiClasses[text[0]], 1
	}
	r, size := utf8.DecodeRuneInString(text)
	return classOf(r), size
}

// skipClass returns the offset of the first character from an offset on that does not have the class.
func skipClass(text string, at int, want class) int {
	for {
		for at < len(text) && text[at] < utf8.RuneSelf && asciiClasses[text[at]] == want {
			at++
		}
		if at == len(text) || text[at] < utf8.RuneSelf {
			return at
		}
		c, size := firstClass(text[at:])
		if c != want {
			return at
		}
		at += size
	}
}

// indexNumber returns the offset of the first number, or -1. For these, the library knows Unicode 17.
func indexNumber(text string) int {
	for i, r := range text {
		if '0' <= r && r <= '9' || r >= utf8.RuneSelf && unicode.IsNumber(r) {
			return i
		}
	}
	return -1
}

// wordLength returns the length of the match of GPT-2's pattern at the start of text:
//
//	's|'t|'re|'ve|'m|'ll|'d| ?\p{L}+| ?\p{N}+| ?[^\s\p{L}\p{N}]+|\s+(?!\S)|\s+
func wordLength(text string) int {
	if n := contractionLength(text, func(a, b string) bool { return a == b }); n > 0 {
		return n
	}

	start := afterSpace(text)
	if c, size := firstClass(text[start:]); c != spaceClass {
		return skipClass(text, start+size, c)
	}
	return spaceLength(text, skipClass(text, 0, spaceClass))
}

// splitPattern is the pattern of Qwen and Llama 3, which differ only in how they match digits.
const splitPattern = `(?i:'s|'t|'re|'ve|'m|'ll|'d)|[^\r\n\p{L}\p{N}]?\p{L}+|%s| ?[^\s\p{L}\p{N}]+[\r\n]*|` +
	`\s*[\r\n]+|\s+(?!\S)|\s+`

// splitLength is like wordLength for a splitPattern whose numbers have up to the given digits.
func splitLength(text string, digits int) int {
	if n := contractionLength(text, strings.EqualFold); n > 0 {
		return n
	}

	first, n := firstClass(text)
	if first == numberClass {
		for ; digits > 1 && n < len(text); digits-- {
			c, size := firstClass(text[n:])
			if c != numberClass {
				break
			}
			n += size
		}
		return n
	}

	const lineEnds = "\r\n"
	if text[0] != '\r' && text[0] != '\n' {
		if end := skipClass(text, n, letterClass); end > n || first == letterClass {
			return end
		}
	}
	start := afterSpace(text)
	if end := skipClass(text, start, otherClass); end > start {
		return len(text) - len(strings.TrimLeft(text[end:], lineEnds))
	}

	end := skipClass(text, 0, spaceClass)
	if last := strings.LastIndexAny(text[:end], lineEnds); last >= 0 {
		return last + 1
	}
	return spaceLength(text, end)
}

// contractionLength returns the length of the English contraction with which text starts, or 0.
func contractionLength(text string, equal func(a, b string) bool) int {
	if text[0] != '\'' {
		return 0
	}
	for _, ending := range [...]string{"s", "t", "re", "ve", "m", "ll", "d"} {
		n := 1
		for range ending { // Another case of a letter may have another size.
			_, size := utf8.DecodeRuneInString(text[n:])
			n += size
		}
		if equal(text[1:n], ending) {
			return n
		}
	}
	return 0
}

// afterSpace returns the offset after a leading space that other text follows, or 0.
func afterSpace(text string) int {
	if len(text) > 1 && text[0] == ' ' {
		return 1
	}
	return 0
}

// spaceLength matches \s+(?!\S)|\s+ at the start of a text whose white space has n bytes.
func spaceLength(text string, n int) int {
	if _, last := utf8.DecodeLastRuneInString(text[:n]); n < len(text) && n > last {
		return n - last // The last space belongs to the next word.
	}
	return n
}
