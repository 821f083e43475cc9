package tokenizer

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// byteEncoder returns an encoder's tokenizer with one token per byte. It formats a text as "[a]"
// and a pair as "[a|b]".
func byteEncoder(prefix string) *templated {
	bytes := NewByteLevel(0)
	start := bytes.Encode("[")
	end := bytes.Encode("]")
	return &templated{
		Tokenizer:        bytes,
		single:           template{[][]int32{start, end}, []int32{0}},
		pair:             template{[][]int32{start, bytes.Encode("|"), end}, []int32{0, 0}},
		SentenceSettings: SentenceSettings{Prefix: prefix},
	}
}

func TestEncodeWindows(t *testing.T) {
	for name, c := range map[string]struct {
		prefix, text  string
		fields        []Span
		window, limit int
		want          []string
		removed       string
	}{
		"a text that fits": {text: "abcd", window: 6, limit: 60, want: []string{"[abcd]"}},
		"equal windows":    {text: "abcde", window: 6, limit: 60, want: []string{"[ab]", "[cde]"}},
		"no limit":         {text: "abcdefghi", window: 5, want: []string{"[abc]", "[def]", "[ghi]"}},
		"a limit of two windows": {
			text: "abcdefghi", window: 5, limit: 10, want: []string{"[abc]", "[def]"}, removed: "ghi",
		},
		"a limit between windows": {
			text: "abcdefghi", window: 6, limit: 10, want: []string{"[abc]", "[def]"}, removed: "ghi",
		},
		"a limit within a window": {text: "abcdef", window: 6, limit: 5, want: []string{"[abc]"}, removed: "def"},
		"the prefix repeats":      {prefix: "Q:", text: "abcd", window: 6, want: []string{"[Q:ab]", "[Q:cd]"}},
		"the template repeats": {
			text: "<abcd>", fields: []Span{{1, 5}}, window: 6, want: []string{"[<ab>]", "[<cd>]"},
		},
		"a short field repeats": {
			text: "xy abcdef", fields: []Span{{0, 2}, {3, 9}}, window: 8, want: []string{"[xy|abc]", "[xy|def]"},
		},
		"long fields are divided": {
			text: "wxyz abcdef", fields: []Span{{0, 4}, {5, 11}}, window: 8, want: []string{"[wx|abc]", "[yz|def]"},
		},
		"the longest field is truncated": {
			text: "wxyz abcdefgh", fields: []Span{{0, 4}, {5, 13}}, window: 8, limit: 16,
			want: []string{"[wx|abc]", "[yz|def]"}, removed: "gh",
		},
		"three fields": {
			text: "x,abcdef,y", fields: []Span{{0, 1}, {2, 8}, {9, 10}}, window: 9,
			want: []string{"[x,abc,y]", "[x,def,y]"},
		},
		"a template without room": {
			text: "<<<<ab", fields: []Span{{4, 6}}, window: 6, limit: 60, want: []string{"[<<<<]"}, removed: "ab",
		},
	} {
		t.Run(name, func(t *testing.T) {
			tok := byteEncoder(c.prefix)
			ids, removed := EncodeWindows(tok, c.text, c.fields, c.window, c.limit)

			var got []string
			for _, window := range Windows(ids) {
				got = append(got, tok.Decode(window))
			}
			assert.Equal(t, c.want, got)
			assert.Equal(t, c.removed, tok.Decode(removed))
		})
	}
}

func TestWindowsKeepTokenTypes(t *testing.T) {
	tok := byteEncoder("")
	tok.pair.Types[1] = SecondType
	ids, _ := EncodeWindows(tok, "x abcd", []Span{{0, 1}, {2, 6}}, 6, 0)

	want, _ := EncodeFields(tok, "x cd", []Span{{0, 1}, {2, 4}}, 0)
	windows := Windows(ids)
	require.Len(t, windows, 2)
	assert.Equal(t, want, windows[1])
}

func TestWindowsOfAHugeTextAreBounded(t *testing.T) {
	const window, limit = 512, 4096
	tok := byteEncoder("")
	counter := &countingTokenizer{Tokenizer: tok.Tokenizer}
	tok.Tokenizer = counter

	text := strings.Repeat("word ", 200_000)
	ids, removed := EncodeWindows(tok, text, nil, window, limit)
	assert.Equal(t, limit, CountTokens(ids))
	assert.Len(t, Windows(ids), limit/ShortWindow)
	assert.Equal(t, len(text)-limit/ShortWindow*(ShortWindow-2), len(removed))
	assert.LessOrEqual(t, counter.bytes, 2*len(text), "the text was encoded too often")
}

func TestOnlyASplitTextHasShortWindows(t *testing.T) {
	const window = 512
	for name, c := range map[string]struct {
		length int
		fields []Span
		want   []int
	}{
		"a text that fits": {length: 510, want: []int{512}},
		"a longer text":    {length: 600, want: []int{202, 202, 202}},
		"a long template":  {length: 600, fields: []Span{{200, 600}}, want: []int{402, 402}},
		"a pair":           {length: 800, fields: []Span{{0, 200}, {200, 800}}, want: []int{503, 503}},
	} {
		ids, _ := EncodeWindows(byteEncoder(""), strings.Repeat("a", c.length), c.fields, window, 0)

		var lengths []int
		for _, w := range Windows(ids) {
			lengths = append(lengths, len(w))
		}
		assert.Equal(t, c.want, lengths, name)
	}
}
