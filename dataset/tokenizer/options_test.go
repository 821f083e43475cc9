package tokenizer

import (
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

const uncasedJSON = `{
	"normalizer": {"type": "BertNormalizer", "handle_chinese_chars": true, "lowercase": true},
	"pre_tokenizer": {"type": "BertPreTokenizer"},
	"post_processor": {"type": "BertProcessing", "cls": ["[CLS]", 3], "sep": ["[SEP]", 2]},
	"model": {"unk_token": "[UNK]", "max_input_chars_per_word": 100, "continuing_subword_prefix": "##",
		"vocab": {"[PAD]": 0, "[UNK]": 1, "[SEP]": 2, "[CLS]": 3, "e": 4, "é": 5, "É": 6, "你": 7, "你你": 8}}}`

func openWithOptions(t *testing.T, vocabulary []byte, options string) Tokenizer {
	tok, err := OpenFS(fstest.MapFS{jsonFile: {Data: vocabulary}, configFile: {Data: []byte(options)}}, "test")
	require.NoError(t, err)
	return tok
}

func TestOptionsOverrideWordPiece(t *testing.T) {
	const text = "É 你你"
	original := []int32{4, 7, 7}
	for options, want := range map[string][]int32{
		`{}`:                       original,
		`{"do_lower_case": false}`: {6, 7, 7},
		`{"tokenizer_class": "MPNetTokenizer", "strip_accents": false}`:             {5, 7, 7},
		`{"tokenizer_class": "BertTokenizerFast", "tokenize_chinese_chars": false}`: {4, 8},
		`{"tokenizer_class": "PreTrainedTokenizerFast", "do_lower_case": false}`:    original,
	} {
		tok := openWithOptions(t, []byte(uncasedJSON), options)
		assert.Equal(t, want, tok.Encode(text), options)
	}
}

func TestOptionsOverrideBPE(t *testing.T) {
	vocabulary := testutil.ReadFile(t, "../../model/parity/testdata/encoders/bpe", jsonFile)
	plain := openWithOptions(t, vocabulary, `{"tokenizer_class": "RobertaTokenizer"}`)
	spaced := openWithOptions(t, vocabulary, `{"tokenizer_class": "RobertaTokenizer", "add_prefix_space": true}`)
	assert.Equal(t, plain.Encode(" the"), spaced.Encode("the"))
	assert.NotEqual(t, plain.Encode("the"), spaced.Encode("the"))
}

// The expected tokens are those of Transformers 4.57.1 and 5.27.1.
func TestSplitSpecialTokens(t *testing.T) {
	const option = `"split_special_tokens": true`
	vocabulary := strings.Replace(uncasedJSON, "{", `{"added_tokens": [
		{"id": 2, "content": "[SEP]", "special": true}, {"id": 9, "content": "[X]"}],`, 1)
	tok := openWithOptions(t, []byte(vocabulary), "{"+option+"}")
	assert.Equal(t, []int32{4, 1, 1, 1, 9}, tok.Encode("e[SEP][X]"))

	plain := openWithOptions(t, []byte(vocabulary), "{}")
	assert.Equal(t, []int32{4, 2, 9}, plain.Encode("e[SEP][X]"))
	assert.NotEqual(t, VocabularyDigest(plain), VocabularyDigest(tok))

	byT5 := `{"tokenizer_class": "ByT5Tokenizer", ` + option + "}"
	bytes, err := OpenFS(fstest.MapFS{configFile: {Data: []byte(byT5)}}, "test")
	require.NoError(t, err)
	assert.Equal(t, []int32{'<' + 3, '/' + 3, 's' + 3, '>' + 3}, bytes.Encode("</s>"))
}

func TestTruncationSide(t *testing.T) {
	leftJSON := strings.Replace(uncasedJSON, "{", `{"truncation": {"direction": "Left", "max_length": 9},`, 1)
	for name, c := range map[string]struct {
		vocabulary, options string
		want                []int32
	}{
		"default":             {uncasedJSON, `{}`, []int32{3, 4, 4, 2}},
		"config":              {uncasedJSON, `{"truncation_side": "left"}`, []int32{3, 4, 7, 2}},
		"tokenizer.json":      {leftJSON, `{}`, []int32{3, 4, 7, 2}},
		"config has priority": {leftJSON, `{"truncation_side": "right"}`, []int32{3, 4, 4, 2}},
	} {
		tok := openWithOptions(t, []byte(c.vocabulary), c.options)
		assert.Equal(t, c.want, EncodeTruncated(tok, "e e 你", 4), name)
	}
}

func TestLeftTruncationKeepsTheTemplate(t *testing.T) {
	bytes := withOptions(NewByteLevel(0), inputOptions{truncatesLeft: true})
	ids, removed := EncodeFields(bytes, "q:abcdef,xy?", []Span{{2, 8}, {9, 11}}, 10)
	assert.Equal(t, "q:def,xy?", bytes.Decode(ids))
	assert.Equal(t, "abc", bytes.Decode(removed))

	ids, _ = EncodeFields(bytes, "q:abcdef,xy?", []Span{{2, 8}, {9, 11}}, 4)
	assert.Equal(t, "xy?", bytes.Decode(ids), "the template has no room")

	encoder := &templated{Tokenizer: bytes, single: template{[][]int32{nil, nil}, []int32{0}}}
	encoder.Prefix = "q:"
	assert.Equal(t, "q:ef", bytes.Decode(EncodeTruncated(encoder, "abcdef", 4)))

	ids, removed = EncodeWindows(encoder, "abcdef", nil, 4, 8)
	assert.Equal(t, "q:cdq:ef", bytes.Decode(ids))
	assert.Equal(t, "ab", bytes.Decode(removed))
}

func TestUnsupportedOptions(t *testing.T) {
	for options, key := range map[string]string{
		`{"split_special_tokens": true}`:                                      "split_special_tokens",
		`{"add_prefix_space": false}`:                                         "add_prefix_space",
		`{"add_prefix_space": false, "tokenizer_class": "T5TokenizerFast"}`:   "add_prefix_space",
		`{"add_prefix_space": false, "tokenizer_class": "TokenizersBackend"}`: "",
		`{"add_prefix_space": true, "truncation_side": "left"}`:               "",
	} {
		tok := openWithOptions(t, []byte(tinyJSON), options)
		err := CheckOptions(tok, []byte(options))
		if key == "" {
			assert.NoError(t, err, options)
			assert.Empty(t, IgnoredOptions(tok, []byte(options)), options)
			continue
		}
		assert.ErrorContains(t, err, "sets "+key, options)
		assert.Equal(t, []string{key}, IgnoredOptions(tok, []byte(options)), options)
	}
}

func TestWordPieceSupportsAllOptions(t *testing.T) {
	const options = `{"truncation_side": "left", "split_special_tokens": true, "add_prefix_space": false}`
	tok := openWithOptions(t, []byte(uncasedJSON), options)
	assert.NoError(t, CheckOptions(tok, []byte(options)))
	assert.Empty(t, IgnoredOptions(tok, []byte(options)))
}
