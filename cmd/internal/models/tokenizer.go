package models

import (
	"fmt"

	"github.com/dptune/dpt/cmd/internal/cli"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/tiny"
)

// byteExtraIDs is how many <extra_id_N> ByT5 has, which makes its vocabulary 384.
const byteExtraIDs = 125

// BindTokenizer adds --tokenizer: a file, a directory, or the word "byte".
func BindTokenizer(g *cli.Group, spec *string) *cli.Flag {
	return g.String(spec, "tokenizer",
		"spiece.model or tokenizer.json, a directory with one, or the word byte for ByT5's bytes: `FILE|DIR|byte`",
		func(path string) error {
			if path == "byte" {
				return nil
			}
			if err := cli.Existing(path); err != nil {
				return fmt.Errorf("%w or the word byte", err)
			}
			return nil
		})
}

// Encode returns the ids of a text with </s> last, at most max of them; max 0 is no limit.
func Encode(tok tokenizer.Tokenizer, text string, max int) []int32 {
	if max > 0 {
		return tokenizer.EncodeTruncated(tok, text, max)
	}
	return append(tok.Encode(text), tok.EOSID())
}

// OpenTokenizer opens the tokenizer that --tokenizer names or, if spec is empty, the model's.
func OpenTokenizer(spec, modelDir string) (tokenizer.Tokenizer, error) {
	switch {
	case spec == "byte":
		return tokenizer.NewByteLevel(byteExtraIDs), nil
	case spec != "":
		return tokenizer.OpenPath(spec)
	case modelDir != "":
		return tokenizer.Open(modelDir)
	}
	return tokenizer.OpenFS(tiny.FS(), tiny.Name)
}
