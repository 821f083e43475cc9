package adapter

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/internal/testutil"
)

func TestTokenizationWithoutARecord(t *testing.T) {
	base, err := tokenizer.Open("../parity/testdata/decoders/llama")
	require.NoError(t, err)
	const own = "Own: {{ messages[0].content }}"
	files := fstest.MapFS{tokenizer.ChatFile: {Data: []byte(own)}}

	for name, c := range map[string]struct {
		file         File
		chosen       bool
		template     string
		appendsReply bool
	}{
		"another tool":  {File{files: files}, false, own, false},
		"chosen":        {File{files: files}, true, "", false},
		"version 0.2.0": {File{Metadata: map[string]string{"model_digest": "d"}}, false, "", true},
	} {
		trained, err := c.file.Tokenization(base, c.chosen)
		require.NoError(t, err, name)
		format := tokenizer.ChatFormatOf(trained.Tokenizer)
		assert.Equal(t, c.template, format.Template, name)
		assert.Equal(t, c.appendsReply, format.AppendsReply, name)
	}
}

// Versions before 0.4.0 ignored the options that override an encoder's tokenizer.json.
func TestEarlierAdapterKeepsItsTokens(t *testing.T) {
	vocabulary := testutil.ReadFile(t, "../parity/testdata/encoders/bpe/tokenizer.json")
	files := fstest.MapFS{"tokenizer.json": {Data: vocabulary}}
	former, err := tokenizer.OpenFS(files, "former")
	require.NoError(t, err)
	files[tokenizer.ConfigFile] = &fstest.MapFile{Data: []byte(`{"add_prefix_space": true}`)}
	current, err := tokenizer.OpenFS(files, "current")
	require.NoError(t, err)
	require.NotEqual(t, former.Encode("the"), current.Encode("the"))

	for recorded, want := range map[string]tokenizer.Tokenizer{
		"": former, vocabularyOf(former): former, vocabularyOf(current): current,
	} {
		file := File{Metadata: map[string]string{"model_digest": "d", keyVocabulary: recorded}}
		trained, err := file.Tokenization(current, false)
		require.NoError(t, err)
		assert.Equal(t, want.Encode("the"), trained.Tokenizer.Encode("the"))
	}
}
