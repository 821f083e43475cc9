package jinja

import (
	"sort"
	"strings"
)

// Text is a string that records where its parts came from.
type Text struct {
	String string
	// Marks holds ascending, disjoint ranges of String. The bytes outside of them are the
	// template's.
	Marks []Mark

	safe bool // safe is set by the filter of that name, which makes + escape its other operand.
}

// Mark attributes the bytes in [Start, End) to an input, which the caller identifies by Origin.
type Mark struct{ Start, End, Origin int }

// Plain returns a text without marks.
func Plain(s string) Text { return Text{String: s} }

// Marked returns a text that has one origin.
func Marked(s string, origin int) Text {
	if s == "" {
		return Text{}
	}
	return Text{String: s, Marks: []Mark{{0, len(s), origin}}}
}

func (t Text) cost() int { return len(t.String) + stepCost*len(t.Marks) }

// Slice returns the bytes in [start, end) with their marks.
func (t Text) Slice(start, end int) Text {
	out := Text{String: t.String[start:end]}
	first := sort.Search(len(t.Marks), func(i int) bool { return t.Marks[i].End > start })
	for _, m := range t.Marks[first:] {
		if m.Start >= end || start == end {
			break
		}
		out.Marks = append(out.Marks, Mark{max(m.Start, start) - start, min(m.End, end) - start, m.Origin})
	}
	return out
}

// derive returns a text that was computed from t. All of it counts as input if any of t does.
func (t Text) derive(s string) Text {
	if len(t.Marks) == 0 {
		return Plain(s)
	}
	return Marked(s, t.Marks[0].Origin)
}

// convert applies f, which removes no character, to each part of t. The parts keep their origins.
func (t Text) convert(f func(string) string) Text {
	var out strings.Builder
	var marks []Mark
	end := 0
	for _, m := range t.Marks {
		out.WriteString(f(t.String[end:m.Start]))
		start := out.Len()
		out.WriteString(f(t.String[m.Start:m.End]))
		marks = append(marks, Mark{start, out.Len(), m.Origin})
		end = m.End
	}
	out.WriteString(f(t.String[end:]))
	return Text{String: out.String(), Marks: marks}
}

// trim removes the runes for which cut is true from one or both ends.
func (t Text) trim(left, right bool, cut func(rune) bool) Text {
	end := len(t.String)
	if right {
		end = len(strings.TrimRightFunc(t.String, cut))
	}
	start := 0
	if left {
		start = end - len(strings.TrimLeftFunc(t.String[:end], cut))
	}
	return t.Slice(start, end)
}

// builder concatenates texts and pays for them.
type builder struct {
	*rendering
	bytes strings.Builder
	marks []Mark
}

func (b *builder) write(t Text) {
	b.charge(t.cost())
	offset := b.bytes.Len()
	for _, m := range t.Marks {
		b.marks = append(b.marks, Mark{offset + m.Start, offset + m.End, m.Origin})
	}
	b.bytes.WriteString(t.String)
}

func (b *builder) writeString(s string) { b.write(Plain(s)) }

func (b *builder) text() Text { return Text{String: b.bytes.String(), Marks: b.marks} }

// join concatenates the string forms of values.
func (r *rendering) join(separator Text, values ...any) Text {
	out := builder{rendering: r}
	for i, value := range values {
		if i > 0 {
			out.write(separator)
		}
		out.write(r.str(value))
	}
	return out.text()
}
