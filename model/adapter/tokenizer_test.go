package adapter

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
)

func TestTokenizationWithoutARecord(t *testing.T) {
	base, err := tokenizer.Open("../parity/testdata/decoders/llama")
	require.NoError(t, err)
	const own = "Own: {{ messages[0].content }}"
	files := fstest.MapFS{tokenizer.ChatFile: {Data: []byte(own)}}

	for name, c := range map[string]struct {
		file     File
		chosen   bool
		template string
	}{
		"another tool": {File{files: files}, false, own},
		"chosen":       {File{files: files}, true, ""},
	} {
		trained, err := c.file.Tokenization(base, c.chosen)
		require.NoError(t, err, name)
		format := tokenizer.ChatFormatOf(trained.Tokenizer)
		assert.Equal(t, c.template, format.Template, name)
	}
}
