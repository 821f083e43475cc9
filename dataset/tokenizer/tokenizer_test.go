package tokenizer

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/fstest"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// TestConcurrent shares one tokenizer among goroutines; run it with -race.
func TestConcurrent(t *testing.T) {
	tok := openFile(t, "testdata/small.model")
	texts := []string{"the hard sep", "<extra_id_3> da нет 漢字", strings.Repeat("chai tré ", 500), ""}
	var want [][]int32
	for _, s := range texts {
		want = append(want, tok.Encode(s))
	}

	var wg sync.WaitGroup
	for g := range 4 {
		wg.Go(func() {
			for i := range 200 {
				k := (g + i) % len(texts)
				if !assert.Equalf(t, want[k], tok.Encode(texts[k]), "Encode(%.20q)", texts[k]) {
					return
				}

				tok.Decode(want[k])
			}
		})
	}

	wg.Wait()
}

// TestAllocations checks that Encode does not allocate per token.
func TestAllocations(t *testing.T) {
	tok := openFile(t, "testdata/small.model")
	for _, n := range []int{1, 10, 1000} {
		s := strings.Repeat("the hard sep <extra_id_1> ", n)
		tok.Encode(s)
		// A collection may empty the pool during the run, hence not exactly 1.
		if got := testing.AllocsPerRun(100, func() { tok.Encode(s) }); got > 2 {
			assert.Truef(t, raceEnabled, "%d bytes: %.1f allocations, want 1", len(s), got)
		}
	}
}

// Modifying returned IDs must not affect later results.
func TestResultIsNotShared(t *testing.T) {
	for _, tok := range []Tokenizer{openFile(t, "testdata/small.model"), NewByteLevel(125)} {
		ids := tok.Encode("the hard sep")
		want := slices.Clone(ids)
		clear(ids[:cap(ids)])
		assert.Equalf(t, want, tok.Encode("the hard sep"), "%T", tok)
	}
}

func TestDigestsDiffer(t *testing.T) {
	seen := map[[32]byte]string{}
	add := func(name string, tok Tokenizer) {
		other, ok := seen[tok.Digest()]
		assert.Falsef(t, ok, "%s and %s have the same digest", name, other)

		seen[tok.Digest()] = name
	}

	for _, name := range []string{"small.model", "symbols.model", "bytes.model"} {
		add(name, openFile(t, "testdata/"+name))
	}

	add("125 sentinels", NewByteLevel(125))
	add("124 sentinels", NewByteLevel(124))
	for name, change := range map[string]func(*spec){
		"as it is":   func(*spec) {},
		"score":      func(s *spec) { s.pieces[10].score += 0.5 },
		"piece":      func(s *spec) { s.pieces[10].text += "x" },
		"kind":       func(s *spec) { s.pieces[10].kind = unused },
		"normalizer": func(s *spec) { s.norm.trimSpaces = false },
		"clean up":   func(s *spec) { s.cleanUp = true },
		"sentinels":  func(s *spec) { s.addExtraIDs(1) },
	} {
		s, err := parseModel(read(t, "testdata/small.model"))
		require.NoError(t, err)
		change(s)
		tok, err := newSentencePiece(s)
		require.NoError(t, err, name)
		add(name, tok)
	}
}

func TestCleanUp(t *testing.T) {
	const in, want = "it 's  . do n't ' x ' we 've , you 're ! I 'm ?", "it's . don't'x'we've, you're! I'm?"
	assert.Equalf(t, want, cleanUp(in), "cleanUp(%q)", in)
}

// TestTrie compares the double array with a linear search over keys that share
// prefixes, fill whole nodes and reach every byte.
func TestTrie(t *testing.T) {
	var keys []trieKey
	add := func(s string) { keys = append(keys, trieKey{text: s, id: int32(len(keys))}) }
	for a := range 256 {
		add(string([]byte{byte(a)}))
		add(string([]byte{'x', byte(a), 'y'}))
		add(string([]byte{byte(a), byte(a * 7), byte(a * 13), byte(a)}))
	}

	add(strings.Repeat("long", 200))
	want := slices.Clone(keys)
	tr, err := newTrie(keys)
	require.NoError(t, err)
	texts := []string{"", "xay", "xa", strings.Repeat("long", 201)}
	for _, k := range want {
		texts = append(texts, k.text, k.text+"z", k.text[:len(k.text)-1])
	}

	for _, s := range texts {
		var id, n int
		for _, k := range want {
			if strings.HasPrefix(s, k.text) && len(k.text) > n {
				id = int(k.id)
				n = len(k.text)
			}
		}

		gotID, gotN := tr.longest(s)
		assert.Equalf(t, n, gotN, "longest(%q)", s)
		if n > 0 {
			assert.Equalf(t, id, int(gotID), "longest(%q)", s)
		}
	}

	assert.Equalf(t, 800, tr.maxLen, "longest key %d bytes", tr.maxLen)
}

func TestDecodeKeepsSpacesBeforePunctuation(t *testing.T) {
	open := func(settings string) Tokenizer {
		config := `{"tokenizer_class": "ByT5Tokenizer", ` + settings + `}`
		tok, err := OpenFS(fstest.MapFS{configFile: {Data: []byte(config)}}, "m")
		require.NoError(t, err)
		return tok
	}
	const text = "rm -r . , it 's n't ?"
	tok := open(`"clean_up_tokenization_spaces": true`)
	assert.Equal(t, text, tok.Decode(tok.Encode(text)))

	exported := open(`"clean_up_tokenization_spaces": false, "base_clean_up_tokenization_spaces": true`)
	assert.Equal(t, tok.Digest(), exported.Digest())
}
