package tokenizer

import (
	"os"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Texts that reach every path of Encode.
var probes = []string{
	"", " ", "a", "The cat  sat.", "漢字 <extra_id_0> é </s>", "e\u0301\u0301", "\x00\xff\xe2\x96",
	"<sep>▁hard ﬁ\u3000x", "<pad><unk>",
}

func FuzzParseModel(f *testing.F) {
	for _, name := range []string{"small", "symbols", "bytes"} {
		f.Add(read(f, "testdata/"+name+".model"))
	}

	f.Add([]byte{})
	f.Add([]byte("\x0a\x02\x0a\x00"))
	f.Fuzz(func(t *testing.T, data []byte) {
		tok, err := openModel(data, &config{})
		require.NotEqualf(t, err == nil, tok == nil, "tokenizer %v, error %v: want just one of them", tok, err)

		if err == nil {
			checkInvariants(t, tok, probes...)
		}
	})
}

const encoders = "../../model/parity/testdata/encoders/"

func FuzzParseJSON(f *testing.F) {
	f.Add(read(f, "testdata/small.tokenizer.json"), []byte(`{"extra_ids":3}`))
	f.Add([]byte(tinyJSON), []byte(`{"tokenizer_class":"ByT5Tokenizer","clean_up_tokenization_spaces":true}`))
	f.Add(read(f, encoders+"bert/tokenizer.json"), []byte(`{"model_max_length":9}`))
	f.Add(read(f, encoders+"bpe/tokenizer.json"), []byte(`{}`))
	f.Add(read(f, encoders+"xlm-roberta/tokenizer.json"), []byte(`{}`))
	f.Add([]byte(`{}`), []byte(`{"added_tokens_decoder":{"0":{"content":"<pad>"}}}`))

	f.Fuzz(func(t *testing.T, data, configData []byte) {
		cfg, err := parseConfig(configData)
		if err != nil {
			cfg = &config{}
		}
		tok, err := openJSON(data, cfg)
		require.NotEqualf(t, err == nil, tok == nil, "tokenizer %v, error %v: want just one of them", tok, err)

		if err == nil {
			checkInvariants(t, tok, probes...)
		}
		if cfg.ExtraIDs == nil || *cfg.ExtraIDs < 1000 { // Longer inputs only slow the fuzzer down.
			if tok, err := cfg.byteLevel(); err == nil {
				checkInvariants(t, tok, probes...)
			}
		}
	})
}

func FuzzEncode(f *testing.F) {
	for _, s := range probes {
		f.Add(s)
	}

	var toks []Tokenizer
	for _, name := range []string{"small.model", "small.tokenizer.json", "symbols.model", "bytes.model"} {
		toks = append(toks, openFile(f, "testdata/"+name))
	}

	for _, name := range []string{"mpnet", "xlm-roberta", "bpe"} {
		toks = append(toks, openFile(f, encoders+name+"/tokenizer.json"))
	}

	f.Fuzz(func(t *testing.T, text string) {
		for _, tok := range toks {
			checkInvariants(t, tok, text)
		}
		checkInvariants(t, NewByteLevel(125), text)
		// Every byte that is not a special token or white space beside one is kept.
		bytes := NewByteLevel(0)
		if ids := bytes.Encode(text); utf8.ValidString(text) && len(ids) == len(text) {
			assert.Equal(t, text, bytes.Decode(ids), "byte-level round trip")
		}
	})
}

// checkInvariants holds for every tokenizer and text.
func checkInvariants(t *testing.T, tok Tokenizer, texts ...string) {
	t.Helper()
	for _, text := range texts {
		ids := tok.Encode(text)
		require.NotNilf(t, ids, "Encode(%q) is nil", text)

		for _, id := range ids {
			require.GreaterOrEqualf(t, id, int32(0), "Encode(%q)", text)
			require.Lessf(t, int(id), tok.VocabSize(), "Encode(%q)", text)
		}
		again := tok.Encode(text)
		require.Equalf(t, idsDigest(again, 32), idsDigest(ids, 32), "Encode(%q) = %v, then %v", text, ids, again)

		tok.Decode(append(ids, -1, 1<<30))
		cut := EncodeTruncated(tok, text, 3)
		if _, ok := tok.(*templated); ok { // The file determines the special tokens.
			EncodeFields(tok, text+text, []Span{{0, len(text)}, {len(text), 2 * len(text)}}, 1+len(ids))
			continue
		}
		require.LessOrEqualf(t, len(cut), 3, "EncodeTruncated(%q)", text)
		require.NotEmptyf(t, cut, "EncodeTruncated(%q)", text)
		require.Equalf(t, tok.EOSID(), cut[len(cut)-1], "EncodeTruncated(%q)", text)
	}
}

func read(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	return data
}
