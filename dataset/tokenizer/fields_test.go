package tokenizer

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// letters returns a tokenizer with one token per character and the given prepend scheme.
func letters(t *testing.T, scheme string) Tokenizer {
	t.Helper()
	tok, err := OpenFS(fstest.MapFS{jsonFile: {Data: []byte(`{
		"pre_tokenizer": {"type": "Metaspace", "replacement": "▁", "prepend_scheme": "` + scheme + `"},
		"added_tokens": [{"id": 0, "content": "<pad>", "special": true}, {"id": 1, "content": "</s>", "special": true}],
		"model": {"type": "Unigram", "unk_id": 2, "vocab": [["<pad>", 0], ["</s>", 0], ["<unk>", 0],
			["▁", -1], ["a", -1], ["b", -1], [":", -1]]}}`)}}, "letters")
	require.NoError(t, err)
	return tok
}

func TestEncodeFields(t *testing.T) {
	const text = ":aaaaaaaa : bbb:"
	for _, tok := range []Tokenizer{NewByteLevel(0), letters(t, "always")} {
		for excess, want := range map[int]string{0: text, 1: ":aaaaaaa : bbb:", 4: ":aaaa : bbb:", 13: ":aa"} {
			limit := len(tok.Encode(text)) + 1 - excess
			ids, removed := EncodeFields(tok, text, []Span{{1, 9}, {12, 15}}, limit)
			assert.Equalf(t, want, tok.Decode(ids), "%T", tok)
			assert.Lenf(t, ids, limit, "%T", tok)
			assert.Lenf(t, removed, excess, "%T", tok)
		}
	}

	tok := NewByteLevel(0)
	ids, _ := EncodeFields(tok, text, []Span{{1, 9}, {12, 15}}, 10)
	assert.Equal(t, ":aa : bb:", tok.Decode(ids), "want fields of equal length")
}

func TestPrependSchemeFirst(t *testing.T) {
	first := letters(t, "first")
	assert.Equal(t, []int32{3, 4, 3, 0, 5, 0, 3, 4}, first.Encode("a <pad>b<pad> a"))
	assert.NotEqual(t, letters(t, "always").Digest(), first.Digest(), "the digest ignores the prepend scheme")
}

func TestAddedByte(t *testing.T) {
	added := []addedToken{{ID: 126, Content: "{"}, {ID: 259, Content: "<sep>"}}
	tok, err := newByteLevel(append(byteLevelTokens(0), added...), false)
	require.NoError(t, err)
	ids := tok.Encode("{<sep>a")
	assert.Equal(t, []int32{126, 259, 100}, ids)
	assert.Equal(t, "{<sep>a", tok.Decode(ids))
	assert.Equal(t, 260, tok.VocabSize())
}

// countingTokenizer counts the bytes that it encodes.
type countingTokenizer struct {
	Tokenizer
	bytes int
}

func (c *countingTokenizer) Encode(text string) []int32 {
	c.bytes += len(text)
	return c.Tokenizer.Encode(text)
}

func TestManyFieldsTakeLinearTime(t *testing.T) {
	const n = 200
	for _, inner := range []Tokenizer{NewByteLevel(0), letters(t, "always")} {
		for _, gap := range []string{" :", ":"} {
			text := ""
			fields := []Span(nil)
			for range n {
				text += gap + "aaaaab"
				fields = append(fields, Span{len(text) - 6, len(text)})
			}

			// Half of the fields lose two tokens and the others one. Without spaces, the end is lost.
			want := strings.Repeat(gap+"aaaa", n/2) + strings.Repeat(gap+"aaaaa", n/2)
			if gap == ":" {
				want = text[:len(want)]
			}

			tok := &countingTokenizer{Tokenizer: inner}
			ids, _ := EncodeFields(tok, text, fields, len(inner.Encode(want))+1)
			assert.Equalf(t, inner.Encode(want), ids[:len(ids)-1], "%T, gap %q", inner, gap)
			assert.LessOrEqualf(t, tok.bytes, 4*fewFields*len(text), "%T, gap %q", inner, gap)
		}
	}
}

func TestCutLongestTakesFromTheFirstLongestSpan(t *testing.T) {
	spans := []Span{{0, 3}, {3, 3}, {4, 11}, {11, 12}, {12, 19}, {20, 25}}
	var want []Span
	for _, s := range spans {
		want = append(want, Span{s.End, s.End})
	}
	for n, from := range []int{2, 4, 2, 4, 2, 4, 5, 2, 4, 5, 0, 2, 4, 5, 0, 2, 4, 5} {
		want[from].Start--
		require.Equalf(t, want, cutLongest(spans, n+1), "%d tokens", n+1)
	}
	assert.Nil(t, cutLongest(spans, 19), "want nil because a span would be empty")
}
