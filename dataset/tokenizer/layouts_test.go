package tokenizer

import (
	"encoding/json"
	"maps"
	"os"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestSentencePieceBPE(t *testing.T) {
	var want struct {
		Shared map[string]json.RawMessage
		Texts  []string
		Cases  []struct {
			Name    string
			Layout  map[string]json.RawMessage
			Config  json.RawMessage
			IDs     [][]int32
			Decoded []string
		}
	}
	data, err := os.ReadFile("testdata/llama.json")
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, &want))

	for _, c := range want.Cases {
		file := maps.Clone(want.Shared)
		maps.Copy(file, c.Layout)
		data, err := json.Marshal(file)
		require.NoError(t, err)
		tok, err := OpenFS(fstest.MapFS{jsonFile: {Data: data}, configFile: {Data: c.Config}}, c.Name)
		require.NoError(t, err)

		for i, text := range want.Texts {
			assert.Equalf(t, c.IDs[i], tok.Encode(text), "%s: %q", c.Name, text)
			assert.Equalf(t, c.Decoded[i], decodeLikeTransformers(tok, c.IDs[i]), "%s: %q", c.Name, text)
		}
		assert.Equal(t, "<unk>", tok.Decode([]int32{1, 0, 2}), "%s keeps only the unknown token", c.Name)
	}
}

func TestGGUFAddsSpaces(t *testing.T) {
	for _, c := range []struct {
		prepend, start string
		want           bool
	}{
		{prependAlways, "<s> [INST]", true},
		{prependAlways, "<s>[INST]", false},
		{prependFirst, "<s> [INST]", false},
	} {
		tok := mustOpenChat(t, c.start+echoTemplate)
		tok.(*causal).spaces.prepend = c.prepend
		assert.Equal(t, c.want, GGUFAddsSpaces(tok), c)
	}
}

const bertPieces = "[PAD]\n[UNK]\n[CLS]\n[SEP]\n[MASK]\nthe\nlamp\nLamp\n##s\n"

func TestVocabText(t *testing.T) {
	for config, want := range map[string][]int32{
		`{}`:                       {2, 5, 6, 8, 4, 1, 3},
		`{"do_lower_case": false}`: {2, 5, 7, 8, 4, 1, 3},
	} {
		files := fstest.MapFS{vocabFile: {Data: []byte(bertPieces)}, configFile: {Data: []byte(config)}}
		tok, err := OpenFS(files, "model")
		require.NoError(t, err)
		assert.Equal(t, want, EncodeTruncated(tok, "the Lamps [MASK] on", 99), config)

		passed, err := ReadFiles(files)
		require.NoError(t, err)
		assert.Equal(t, bertPieces, string(passed[vocabFile]))
	}
}

func TestKeyIsNoVocabulary(t *testing.T) {
	key := "-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"
	passed, err := ReadFiles(fstest.MapFS{vocabFile: {Data: []byte(key)}})
	require.NoError(t, err)
	assert.Empty(t, passed)
}

func TestResavedWordPiece(t *testing.T) {
	const bert = `{"type": "BertNormalizer", "clean_text": true, "lowercase": false}`
	open := func(steps string) (Tokenizer, error) {
		return openWordPiece([]byte(`{"normalizer": {"type": "Sequence", "normalizers": [`+steps+`]},
			"pre_tokenizer": {"type": "BertPreTokenizer"}, "model": {"unk_token": "[UNK]",
			"max_input_chars_per_word": 100, "vocab": {"[PAD]": 0, "[UNK]": 1, "[SEP]": 2, "lamp": 3}}}`), &config{})
	}

	tok, err := open(`{"type": "Lowercase"}, ` + bert)
	require.NoError(t, err)
	assert.Equal(t, []int32{3}, tok.Encode("Lamp"))

	_, err = open(`{"type": "NFKC"}, ` + bert)
	assert.ErrorContains(t, err, "NFKC")
}
