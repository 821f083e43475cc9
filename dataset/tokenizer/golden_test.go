package tokenizer

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/internal/testutil"
)

// golden is one expectation of testdata/*.json; make_goldens.py writes them with
// the reference tokenizers.
type golden struct {
	Text   *string `json:"text"`
	Base64 []byte  `json:"base64"` // This replaces Text for invalid UTF-8.
	Repeat int     `json:"repeat"`
	Max    int     `json:"max"`
	IDs    []int32 `json:"ids"`
	SHA256 string  `json:"sha256"` // Long ID lists are stored as a digest.
}

func (g golden) input() string {
	s := string(g.Base64)
	if g.Text != nil {
		s = *g.Text
	}
	return strings.Repeat(s, max(g.Repeat, 1))
}

func (g golden) check(t *testing.T, got []int32) {
	t.Helper()
	in := g.input()
	if len(in) > 60 {
		in = in[:60] + "…"
	}
	if g.SHA256 != "" {
		assert.Equalf(t, g.SHA256, idsDigest(got, 32), "%q: %d", in, len(got))
	} else if !slices.Equal(got, g.IDs) { // Unlike assert.Equal, this treats nil as empty.
		assert.Equalf(t, g.IDs, got, "%q", in)
	}
}

type goldenFile struct {
	Model    string   `json:"model"` // SHA-256 of the spiece.model
	Encode   []golden `json:"encode"`
	Special  []golden `json:"special"`
	Truncate []golden `json:"truncate"`
	Decode   []struct {
		IDs  []int32 `json:"ids"`
		Text string  `json:"text"`
	} `json:"decode"`
}

// idsDigest is the first n bytes, in hex, of SHA-256 over ids as little-endian int32.
func idsDigest(ids []int32, n int) string {
	h := sha256.New()
	if err := binary.Write(h, binary.LittleEndian, ids); err != nil {
		panic(err)
	}
	return hex.EncodeToString(h.Sum(nil)[:n])
}

func readGoldens(t *testing.T, name string, into any) {
	t.Helper()
	data, err := os.ReadFile(filepath.Join("testdata", name))
	require.NoError(t, err)
	require.NoError(t, json.Unmarshal(data, into), name)
}

func checkGoldens(t *testing.T, tok Tokenizer, g goldenFile) {
	require.NotEmpty(t, g.Encode, "no goldens")

	for _, c := range slices.Concat(g.Encode, g.Special) {
		c.check(t, tok.Encode(c.input()))
	}
	for _, c := range g.Truncate {
		c.check(t, EncodeTruncated(tok, c.input(), c.Max))
	}
	for _, c := range g.Decode {
		assert.Equalf(t, c.Text, decodeLikeTransformers(tok, c.IDs), "Decode(%v)", c.IDs)
	}
}

// decodeLikeTransformers also skips the unknown token.
func decodeLikeTransformers(tok Tokenizer, ids []int32) string {
	isUnknown := func(id int32) bool { return id == tok.UnkID() || tok.Decode([]int32{id}) == unkPiece }
	return tok.Decode(slices.DeleteFunc(slices.Clone(ids), isUnknown))
}

func openFile(t testing.TB, path string) Tokenizer {
	t.Helper()
	tok, err := OpenFile(path)
	require.NoError(t, err)
	return tok
}

func TestGoldens(t *testing.T) {
	for _, c := range []struct{ model, goldens string }{
		{"small.model", "small.json"},          // built like T5's
		{"small.tokenizer.json", "small.json"}, // the same model
		{"symbols.model", "symbols.json"},      // user-defined and control symbols, space as suffix
		{"bytes.model", "bytes.json"},          // byte fallback, spaces kept
	} {
		t.Run(c.model, func(t *testing.T) {
			var g goldenFile
			readGoldens(t, c.goldens, &g)
			checkGoldens(t, openFile(t, filepath.Join("testdata", c.model)), g)
		})
	}
	t.Run("byt5", func(t *testing.T) {
		var g goldenFile
		readGoldens(t, "byt5.json", &g)
		checkGoldens(t, NewByteLevel(125), g)
	})
}

// TestFormatsAgree checks that a SentencePiece model and its tokenizer.json conversion are
// equivalent.
func TestFormatsAgree(t *testing.T) {
	a := openFile(t, "testdata/small.model")
	b := openFile(t, "testdata/small.tokenizer.json")
	assert.Equal(t, b.Digest(), a.Digest(), "digests differ")
	assert.Equal(t, 700, a.VocabSize())
	assert.Equal(t, 700, b.VocabSize())
}

func TestT5(t *testing.T) {
	dir := testutil.DataPath(t, "t5-tokenizer")
	model, err := os.ReadFile(filepath.Join(dir, "spiece.model"))
	require.NoError(t, err)
	var g goldenFile
	readGoldens(t, "t5.json", &g)
	sum := sha256.Sum256(model)
	require.Equal(t, g.Model, hex.EncodeToString(sum[:]), "spiece.model has SHA-256")

	for _, name := range []string{"spiece.model", "tokenizer.json"} {
		t.Run(name, func(t *testing.T) {
			tok := openFile(t, filepath.Join(dir, name))
			assert.Equal(t, 32100, tok.VocabSize())
			assert.Zero(t, tok.PadID())
			assert.Equal(t, int32(1), tok.EOSID())
			assert.Equal(t, int32(2), tok.UnkID())

			checkGoldens(t, tok, g)
		})
	}

	// The sentinels of a SentencePiece model strip the white space around them, which some versions of
	// tokenizer.json omit. Otherwise, the two files describe the same tokenizer.
	var spec map[string]any
	require.NoError(t, json.Unmarshal(testutil.ReadFile(t, dir, "tokenizer.json"), &spec))
	for _, added := range spec["added_tokens"].([]any) {
		token := added.(map[string]any)
		if strings.HasPrefix(token["content"].(string), "<extra_id_") {
			token["lstrip"] = true
			token["rstrip"] = true
		}
	}

	data, err := json.Marshal(spec)
	require.NoError(t, err)
	stripping := filepath.Join(t.TempDir(), "tokenizer.json")
	testutil.WriteFile(t, stripping, data)
	assert.Equal(t, openFile(t, filepath.Join(dir, "spiece.model")).Digest(), openFile(t, stripping).Digest())
}

// TestT5RealText compares every line and every string of the real data with
// SentencePiece's ids, of which only digests are kept.
func TestT5RealText(t *testing.T) {
	root := testutil.DataPath(t, "fewglue")
	tok := openFile(t, testutil.DataPath(t, "t5-tokenizer", "spiece.model"))
	var want map[string]string
	readGoldens(t, "t5-real.json", &want)
	delete(want, "model")

	for name, sums := range want {
		var got []string
		for _, s := range realStrings(t, filepath.Join(root, filepath.FromSlash(name))) {
			got = append(got, idsDigest(tok.Encode(s), 6))
		}
		want := strings.Fields(sums)
		if !assert.Len(t, got, len(want), name) {
			continue
		}

		for i := range got {
			assert.Equalf(t, want[i], got[i], "%s: ids of string %d have digest %s", name, i, got[i])
		}
	}
}

// realStrings gives each line of a JSONL file and, sorted, the strings in it.
func realStrings(t testing.TB, path string) (all []string) {
	t.Helper()
	data, err := os.ReadFile(path)
	require.NoError(t, err)
	for line := range bytes.Lines(data) {
		line = bytes.TrimSuffix(line, []byte("\n"))
		var v any
		require.NoError(t, json.Unmarshal(line, &v), path)
		var found []string
		collectStrings(v, &found)
		slices.Sort(found)
		all = append(append(all, string(line)), found...)
	}

	return all
}

func collectStrings(v any, into *[]string) {
	switch v := v.(type) {
	case string:
		*into = append(*into, v)
	case []any:
		for _, x := range v {
			collectStrings(x, into)
		}
	case map[string]any:
		for _, x := range v {
			collectStrings(x, into)
		}
	}
}

// Normalized added tokens match after normalization and the others before it, for both
// tokenizer.json layouts, with or without a spiece.model.
func TestNormalizedTokens(t *testing.T) {
	var want struct {
		Added             []json.RawMessage `json:"added_tokens"`
		Encode, Published []golden
	}
	var file map[string]json.RawMessage
	var tokens []json.RawMessage

	for _, err := range []error{
		json.Unmarshal(read(t, "testdata/added.json"), &want),
		json.Unmarshal(read(t, "testdata/small.tokenizer.json"), &file),
		json.Unmarshal(file["added_tokens"], &tokens),
	} {
		require.NoError(t, err)
	}

	check := func(goldens []golden) {
		data, err := json.Marshal(file)
		require.NoError(t, err)
		for _, files := range []fstest.MapFS{
			{"tokenizer.json": {Data: data}},
			{"tokenizer.json": {Data: data}, "spiece.model": {Data: read(t, "testdata/small.model")}},
		} {
			tok, err := OpenFS(files, "added")
			require.NoError(t, err)
			for _, g := range goldens {
				g.check(t, tok.Encode(g.input()))
			}
		}
	}

	var err error
	file["added_tokens"], err = json.Marshal(append(tokens, want.Added...))
	require.NoError(t, err)
	check(want.Encode)
	file["normalizer"] = json.RawMessage(`{"type": "Sequence", "normalizers": [` + string(file["normalizer"]) + `,
		{"type": "Strip", "strip_left": false, "strip_right": true},
		{"type": "Replace", "pattern": {"Regex": " {2,}"}, "content": "▁"}]}`)
	file["pre_tokenizer"] = json.RawMessage(`{"type": "Metaspace", "replacement": "▁", "prepend_scheme": "always"}`)
	check(want.Published)
}
