package export

import (
	"encoding/json"
	"os"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
)

// Only the generic class applies every step of tokenizer.json in both Transformers 4 and 5.
func TestByteLevelDecoderGetsTheGenericClass(t *testing.T) {
	const dir = testdata + "decoders/llama"
	tok, err := tokenizer.Open(dir)
	require.NoError(t, err)
	files, err := tokenizer.ReadFiles(os.DirFS(dir))
	require.NoError(t, err)
	require.NoError(t, EditTokenizerConfig(files, func(c map[string]any) { c[tokenizer.ClassKey] = "GPT2Tokenizer" }))

	require.NoError(t, MatchTokenizer(files, tok))
	var config struct {
		Class  string   `json:"tokenizer_class"`
		Inputs []string `json:"model_input_names"`
	}
	require.NoError(t, json.Unmarshal(files[tokenizer.ConfigFile], &config))
	assert.Equal(t, "PreTrainedTokenizerFast", config.Class)
	assert.Equal(t, []string{"input_ids", "attention_mask"}, config.Inputs)
}
