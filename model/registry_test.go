package model

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/adapter"
)

func TestUnsupportedModels(t *testing.T) {
	for config, want := range map[string]string{
		`{"model_type": "bart"}`: `model_type is "bart", want one of `,
		`{}`:                     `model_type is "", want one of `,
		`{"model_type": "t5", "quantization_config": {"load_in_8bit":true}}`: "use an unquantized checkpoint",
	} {
		_, err := ParseArchitecture(func(string) []byte { return []byte(config) })
		assert.ErrorContains(t, err, want, config)
	}
}

// edited returns the files of a small sentence encoder with one replacement in one of them.
func edited(t *testing.T, name, old, replacement string) func(string) []byte {
	return func(file string) []byte {
		data, _ := os.ReadFile(filepath.Join("parity/testdata/encoders/bert", file))
		if file != name {
			return data
		}
		require.Contains(t, string(data), old, name)

		return bytes.Replace(data, []byte(old), []byte(replacement), 1)
	}
}

func TestUnsupportedEncoders(t *testing.T) {
	for _, c := range [][4]string{
		{"config.json", `"gelu"`, `"relu"`, `hidden_act is "relu"`},
		{"config.json", `"is_decoder": false`, `"is_decoder": true`, "is_decoder is true"},
		{"config.json", `{`, `{"position_embedding_type": "relative_key",`, "position_embedding_type"},
		{"config.json", `"num_attention_heads": 3`, `"num_attention_heads": 4`, "want a multiple of"},
		{"config.json", `"type_vocab_size": 2`, `"type_vocab_size": 0`, "type_vocab_size is 0"},
		{"modules.json", "dense.Dense", "lstm.LSTM", "module 2 is sentence_transformers.base.modules.lstm.LSTM"},
		{"modules.json", `"2_Dense"`, `"elsewhere"`, "elsewhere/config.json is missing"},
		{"1_Pooling/config.json", `"cls"`, `["cls", "mean"]`, `the pooling mode is "cls mean"`},
		{"1_Pooling/config.json", "true", "false", "include_prompt is false"},
		{"2_Dense/config.json", "Tanh", "ReLU", "want Tanh or Identity"},
		{"2_Dense/config.json", "11", "12", "shape [11 18], want [12 18]"},
		{"config_sentence_transformers.json", `: "query"`, `: "other"`, `default_prompt_name is "other"`},
	} {
		_, err := ParseArchitecture(edited(t, c[0], c[1], c[2]))
		assert.ErrorContainsf(t, err, c[3], "%s with %s", c[0], c[2])
	}
}

func TestEncoderDigestCoversWhatAffectsResults(t *testing.T) {
	canonical := func(c [3]string) string {
		arch, err := ParseArchitecture(edited(t, c[0], c[1], c[2]))
		require.NoError(t, err)
		return string(arch.Canonical())
	}

	original := canonical([3]string{})
	for c, same := range map[[3]string]bool{
		{"config.json", `"hidden_dropout_prob": 0.1`, `"hidden_dropout_prob": 0.2`}:          true,
		{"config.json", "1e-12", "1e-5"}:                                                     false,
		{"config.json", `"num_attention_heads": 3`, `"num_attention_heads": 6`}:              false,
		{"modules.json", "normalize.Normalize", "Normalize"}:                                 true,
		{"1_Pooling/config.json", `"pooling_mode": "cls"`, `"pooling_mode_cls_token": true`}: true,
		{"1_Pooling/config.json", `"cls"`, `"mean"`}:                                         false,
		{"2_Dense/config.json", "activation.Tanh", "linear.Identity"}:                        false,
		{"2_Dense/config.json", `"bias": true`, `"bias": false`}:                             false,
		{"config_sentence_transformers.json", `"The "`, `"A "`}:                              false,
		{"sentence_bert_config.json", "{", `{"do_lower_case": true,`}:                        false,
	} {
		got := canonical(c) == original
		assert.Equalf(t, same, got, "%s with %s: equal digests is %v, want %v", c[0], c[2], got, same)
	}
}

func TestEncoderRejectsWhatItCannotCompute(t *testing.T) {
	b := open(t, "parity/testdata/encoders/roberta", 1)
	w := adapter.Weights{Head: &adapter.Head{Weight: make([]float32, b.Dim()), Bias: []float32{0}}}
	for want, q := range map[string]Query{
		"cannot generate or score text":                     {Source: []int32{5}, MaxNew: 1},
		"source has 69 tokens, want at most the model's 68": {Source: make([]int32, 69), Adapter: w},
		"want one in [0, 96)":                               {Source: []int32{5 | tokenizer.SecondType}, Adapter: w},
	} {
		_, err := b.Infer([]Query{q})
		assert.ErrorContains(t, err, want)
	}

	_, err := b.Infer([]Query{{Source: make([]int32, 68), Adapter: w}})
	assert.NoError(t, err)
}
