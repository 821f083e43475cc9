package tokenizer

import (
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func TestTokenizerJSONSupersedesAnOlderModel(t *testing.T) {
	fsys := fstest.MapFS{modelFile: file(modelOf()), jsonFile: file(tinyJSON)}
	tok, err := OpenFS(fsys, "edited")
	require.NoError(t, err)
	assert.Equal(t, []int32{6, 3, 5}, tok.Encode("a b"))
}

func TestOnlyOtherPiecesSupersedeAModel(t *testing.T) {
	const reserved = `["<pad>", 0], ["</s>", 0], ["<unk>", 0]`
	cfg := &config{external: []addedToken{{ID: 4, Content: "<extra_id_0>"}}}
	for pieces, want := range map[string]bool{
		`, ["a", -1]`:                      false,
		`, ["a", -1], ["<extra_id_0>", 0]`: false,
		`, ["a", -1], ["{", -1]`:           true,
		`, ["{", -1]`:                      true,
		``:                                 true,
	} {
		fsys := fstest.MapFS{jsonFile: file(`{"model": {"vocab": [` + reserved + pieces + `]}}`)}
		assert.Equal(t, want, isSuperseded([]byte(modelOf()), fsys, cfg), pieces)
	}
}
