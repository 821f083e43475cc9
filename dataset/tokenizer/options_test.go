package tokenizer

import (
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

		former, err := WithoutOverrides(tok)
		require.NoError(t, err)
		assert.Equal(t, original, former.Encode(text), options)
	}
}

func TestOptionsOverrideBPE(t *testing.T) {
	vocabulary := testutil.ReadFile(t, "../../model/parity/testdata/encoders/bpe", jsonFile)
	plain := openWithOptions(t, vocabulary, `{"tokenizer_class": "RobertaTokenizer"}`)
	spaced := openWithOptions(t, vocabulary, `{"tokenizer_class": "RobertaTokenizer", "add_prefix_space": true}`)
	assert.Equal(t, plain.Encode(" the"), spaced.Encode("the"))
	assert.NotEqual(t, plain.Encode("the"), spaced.Encode("the"))
}

func TestUnsupportedOptions(t *testing.T) {
	const options = `{"truncation_side": "left", "split_special_tokens": false, "add_prefix_space": false}`
	tok := openWithOptions(t, []byte(uncasedJSON), options)
	assert.Equal(t, []string{"truncation_side"}, UnsupportedOptions(tok, []byte(options)))
}
