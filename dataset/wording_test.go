package dataset

import (
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestWordedLike(t *testing.T) {
	for _, c := range []struct{ trained, source, prefix, worded string }{
		{"{q}", "{text}", "", "{text}"},
		{"say {{x}}: {q}", "{text}", "say {x}: ", "{text}"},
		{"q: {q}", "{q}", "q: ", "{q}"},
		{"Is {q} on?", "{text}", "Is ", "{text} on?"},
		{"nli a: {a} b: {b}", "a: {a} b: {b}", "nli ", "a: {a} b: {b}"},
		{"nli a: {a} b: {b}", "b: {b} a: {a}", "nli ", "a: {a} b: {b}"},
		{"a: {a} b: {b}", "x: {x} y: {y}", "", "a: {x} b: {y}"},
		{"a: {a} b: {b}", "b: {b} x: {x}", "", "a: {x} b: {b}"},
		{"nli a: {a} b: {b}", "{text}", "nli ", "{text}"},
	} {
		prefix, worded := WordedLike(c.trained, c.source)
		assert.Equal(t, c.prefix, prefix, c)
		assert.Equal(t, c.worded, worded, c)
	}
}

func TestPrefixOverNeedsTheSameWording(t *testing.T) {
	for source, want := range map[string]bool{
		"review: {text}": true, "{text}": true, "{text}!": false, "{a} {b}": false,
	} {
		_, ok := PrefixOver("rate review: {text}", source)
		assert.Equal(t, want, ok, source)
	}
}
