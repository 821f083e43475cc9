// Package ucd applies a fixed version of the Unicode Character Database. Go's tables grow with its
// releases, but tokens and splits must not depend on the compiler.
package ucd

import (
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/unicode/rangetable"
)

// Version is a version of Unicode. It treats later characters as unassigned.
type Version struct{ assigned *unicode.RangeTable }

// The tokenizers library uses versions 8, 9 and 16. The splits and labels of stored runs use 15.
var (
	V8  = Version{rangetable.Assigned("8.0.0")}
	V9  = Version{rangetable.Assigned("9.0.0")}
	V15 = Version{rangetable.Assigned("15.0.0")}
	V16 = Version{rangetable.Assigned("16.0.0")}
)

// Has reports whether the version assigns r.
func (v Version) Has(r rune) bool { return r < utf8.RuneSelf || unicode.Is(v.assigned, r) }

// ToLower is like [unicode.ToLower].
func (v Version) ToLower(r rune) rune {
	if lower := unicode.ToLower(r); lower != r && v.Has(r) {
		return lower
	}
	return r
}

// NFC returns the composed form of a text. An unassigned character neither moves nor combines.
func (v Version) NFC(text string) string {
	if norm.NFC.QuickSpanString(text) == len(text) {
		return text
	}

	var out strings.Builder
	start := 0
	for i, r := range text {
		if !v.Has(r) {
			out.WriteString(norm.NFC.String(text[start:i]))
			out.WriteRune(r)
			start = i + utf8.RuneLen(r)
		}
	}
	return out.String() + norm.NFC.String(text[start:])
}
