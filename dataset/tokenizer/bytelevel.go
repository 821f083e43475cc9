package tokenizer

import (
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"fmt"
	"slices"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/pystr"
)

// byteLevel implements Transformers' ByT5Tokenizer.
type byteLevel struct {
	inputOptions

	size     int
	specials *specials
	added    map[int32]addedToken
	digest   [32]byte

	sentinels bool // See WithSentinels.
}

const (
	byteOffset = 3 // The pad, EOS and unknown tokens precede the bytes.
	firstExtra = byteOffset + 256
)

// NewByteLevel returns ByT5's tokenizer. The IDs are 0 for pad, 1 for EOS, 2 for unknown, b+3 for
// byte b, and 259+i for <extra_id_i> with i < extraIDs (125 in ByT5). In text, <pad>, </s> and
// <unk> strip the surrounding white space, but sentinels do not.
//
// Encode accepts invalid UTF-8, and Decode drops it.
func NewByteLevel(extraIDs int) Tokenizer {
	t, err := newByteLevel(byteLevelTokens(extraIDs), false)
	if err != nil {
		panic(err) // The names above are distinct.
	}
	return t
}

func byteLevelTokens(extraIDs int) []addedToken {
	var tokens []addedToken
	for i, name := range []string{padPiece, eosPiece, unkPiece} {
		tokens = append(tokens, addedToken{ID: int32(i), Content: name, LStrip: true, RStrip: true, Special: true})
	}
	for i := range extraIDs {
		tokens = append(tokens, addedToken{ID: int32(firstExtra + i), Content: extraID(i), Special: true})
	}
	return tokens
}

// newByteLevel builds a tokenizer from special tokens whose IDs must be 0, 1, 2 and then
// consecutive from 259. A single-byte token may also have the ID of its byte.
func newByteLevel(tokens []addedToken, cleanUp bool) (*byteLevel, error) {
	slices.SortFunc(tokens, func(a, b addedToken) int { return cmp.Compare(a.ID, b.ID) })
	want := int32(0)
	added := map[int32]addedToken{}
	for _, a := range tokens {
		added[a.ID] = a
		if len(a.Content) == 1 && a.ID == int32(a.Content[0])+byteOffset {
			continue
		}
		if a.ID != want {
			return nil, fmt.Errorf("added token %q has id %d, want %d: 0, 1, 2, and from %d on without a gap",
				a.Content, a.ID, want, firstExtra)
		}

		want++
		if want == byteOffset {
			want = firstExtra
		}
	}

	if want < byteOffset {
		return nil, fmt.Errorf("%d special tokens, want at least %s, %s and %s",
			len(tokens), padPiece, eosPiece, unkPiece)
	}

	s, err := newSpecials(tokens, pystr.IsSpace)
	if err != nil {
		return nil, fmt.Errorf("special tokens: %w", err)
	}

	t := &byteLevel{size: int(want), added: added, specials: s}
	h := []byte("byte-level tokenizer 1")
	header := addedToken{ID: int32(t.size), LStrip: cleanUp} // The size and cleanUp are hashed like a token.
	for _, a := range append([]addedToken{header}, tokens...) {
		h = binary.LittleEndian.AppendUint32(h, uint32(a.ID))
		h = fmt.Appendf(h, "%q %t %t %t\n", a.Content, a.LStrip, a.RStrip, a.SingleWord)
	}

	t.digest = sha256.Sum256(h)
	return t, nil
}

func (t *byteLevel) Encode(text string) []int32 {
	ids := make([]int32, 0, len(text))
	if t.splitsSpecial { // Unlike the tokenizers library, ByT5Tokenizer then splits every added token.
		return appendBytes(ids, text)
	}
	return t.specials.split(ids, text, appendBytes)
}

func appendBytes(ids []int32, text string) []int32 {
	for i := range len(text) {
		ids = append(ids, int32(text[i])+byteOffset)
	}
	return ids
}

func (t *byteLevel) Decode(ids []int32) string {
	out := make([]byte, 0, len(ids))
	for _, id := range ids {
		a, isAdded := t.added[id]
		switch {
		case id == t.UnkID():
			out = append(out, a.Content...)
		case a.Special && !t.sentinels, id < byteOffset:
		case isAdded:
			out = append(out, a.Content...)
		case id < firstExtra:
			out = append(out, byte(id-byteOffset))
		}
	}

	valid := out[:0]
	for len(out) > 0 {
		r, n := utf8.DecodeRune(out)
		if r != utf8.RuneError || n > 1 {
			valid = append(valid, out[:n]...)
		}
		out = out[n:]
	}

	return string(valid)
}

func (t *byteLevel) VocabSize() int   { return t.size }
func (t *byteLevel) PadID() int32     { return 0 }
func (t *byteLevel) EOSID() int32     { return 1 }
func (t *byteLevel) UnkID() int32     { return 2 }
func (t *byteLevel) Digest() [32]byte { return t.digestWith(t.digest) }
func (t *byteLevel) keepsEOS() bool   { return true }
