package tokenizer

import (
	"cmp"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"
)

// sentencePiece is the tokenizer of T5 and XLM-RoBERTa.
type sentencePiece struct {
	inputOptions

	norm     *normalizer
	model    *unigram
	specials *specials
	// These fields handle added tokens that match after normalization. They are nil if there are
	// none and every segment gets a dummy prefix.
	normalSpecials *specials
	spaces         *normalizer

	surfaces []string // surfaces holds the decoded text of each ID, including "▁".
	kinds    []kind
	silent   []bool // silent marks the special tokens.
	pad, eos int32
	digest   [32]byte
	scratch  *sync.Pool

	sentinels bool // See WithSentinels.
}

// scratch holds the buffers of one Encode call.
type scratch struct {
	norm []byte
	lattice
}

// maxKeptScratch is the largest normalized text, in bytes, whose buffers are pooled.
const maxKeptScratch = 1 << 20

// newSentencePiece checks s and builds its tables.
func newSentencePiece(s *spec) (*sentencePiece, error) {
	if err := s.check(); err != nil {
		return nil, err
	}

	slices.SortFunc(s.added, func(a, b addedToken) int { return cmp.Compare(a.ID, b.ID) })
	t := &sentencePiece{digest: s.digest()}
	var err error
	t.pad, err = s.reserved(padPiece)
	if err != nil {
		return nil, err
	}

	t.eos, err = s.reserved(eosPiece)
	if err != nil {
		return nil, err
	}

	t.model, err = newUnigram(s)
	if err != nil {
		return nil, err
	}

	var symbols []trieKey
	for i, p := range s.pieces {
		if p.kind == userDefined {
			symbols = append(symbols, trieKey{text: p.text, id: int32(i)})
		}
	}

	var user *trie
	if len(symbols) > 0 {
		user, err = newTrie(symbols)
		if err != nil {
			return nil, err
		}
	}

	t.norm, err = newNormalizer(s.norm, user)
	if err != nil {
		return nil, err
	}
	if err := t.indexAddedTokens(s, user); err != nil {
		return nil, err
	}

	t.surfaces = make([]string, len(s.pieces))
	t.kinds = make([]kind, len(s.pieces))
	t.silent = make([]bool, len(s.pieces))

	for i, p := range s.pieces {
		t.surfaces[i] = p.text
		t.kinds[i] = p.kind
		t.silent[i] = p.kind == control || p.kind == unknown
	}

	for _, a := range s.added {
		t.silent[a.ID] = a.Special
	}

	for _, id := range []int32{t.pad, t.eos, s.unk} {
		t.silent[id] = true
	}
	t.scratch = &sync.Pool{New: func() any { return new(scratch) }}
	return t, nil
}

// indexAddedTokens builds the matchers for added tokens before and after normalization.
func (t *sentencePiece) indexAddedTokens(s *spec, user *trie) error {
	var raw, normal []addedToken
	first := make(map[string]string) // The first token with a given normal form wins.
	for _, a := range s.added {
		if !a.normalized() {
			raw = append(raw, a)
			continue
		}
		form := t.norm.rewrite(a.Content)
		if other, ok := first[form]; form == "" || (ok && other != a.Content) {
			continue
		}
		first[form] = a.Content
		a.Content = form
		normal = append(normal, a)
	}

	var err error
	t.specials, err = newSpecials(raw, isSpace)
	if err != nil {
		return err
	}
	if len(normal) == 0 && !s.norm.around.firstOnly {
		return nil
	}

	t.normalSpecials, err = newSpecials(normal, isSpace)
	if err != nil {
		return err
	}

	rest := s.norm
	rest.charsmap = nil
	t.spaces, err = newNormalizer(rest, user)
	return err
}

func (t *sentencePiece) Encode(text string) []int32 {
	sc := t.scratch.Get().(*scratch)
	// Three bytes per token rarely underestimates the length.
	ids := make([]int32, 0, len(text)/3+4)
	for at := 0; at < len(text); {
		before, token, after := t.specials.next(text, at)
		ids = t.appendIDs(ids, before, at == 0, sc)
		if token != nil {
			ids = append(ids, token.ID)
		}
		at = after
	}

	if cap(sc.norm) <= maxKeptScratch && cap(sc.ends) <= maxKeptScratch {
		t.scratch.Put(sc)
	}
	return ids
}

// appendIDs encodes text that has no unnormalized added tokens.
func (t *sentencePiece) appendIDs(ids []int32, text string, first bool, sc *scratch) []int32 {
	if t.norm.wordwise {
		return t.appendWords(ids, text, first)
	}
	if t.normalSpecials == nil {
		sc.norm = t.norm.appendNormalized(sc.norm[:0], text)
		return t.model.appendIDs(ids, sc.norm, &sc.lattice)
	}

	text = t.norm.rewrite(text)
	for at := 0; at < len(text); {
		before, token, after := t.normalSpecials.next(text, at)
		sc.norm = t.spaces.appendAround(sc.norm[:0], before, first && at == 0)
		ids = t.model.appendIDs(ids, sc.norm, &sc.lattice)
		if token != nil {
			ids = append(ids, token.ID)
		}
		at = after
	}

	return ids
}

func (t *sentencePiece) Decode(ids []int32) string {
	var out strings.Builder
	var raw []byte // raw accumulates consecutive byte pieces.
	first := true
	for _, id := range ids {
		if id < 0 || int(id) >= len(t.surfaces) {
			continue
		}
		if kept := id == t.model.unk || t.sentinels && t.isSentinel(id); t.silent[id] && !kept {
			continue
		}

		s := t.surfaces[id]
		if t.kinds[id] == byteKind {
			b, _ := byteOf(s) // The piece was validated on load.
			raw = append(raw, b)
			first = false
			continue
		}

		flushBytes(&out, &raw)
		if first {
			s = strings.ReplaceAll(s, space, "")
		} else {
			s = strings.ReplaceAll(s, space, " ")
		}
		out.WriteString(s)
		first = false
	}

	flushBytes(&out, &raw)
	return out.String()
}

// flushBytes writes raw as text, replacing invalid bytes with U+FFFD.
func flushBytes(out *strings.Builder, raw *[]byte) {
	for b := *raw; len(b) > 0; {
		r, n := utf8.DecodeRune(b)
		out.WriteRune(r)
		b = b[n:]
	}
	*raw = (*raw)[:0]
}

func (t *sentencePiece) VocabSize() int   { return len(t.surfaces) }
func (t *sentencePiece) PadID() int32     { return t.pad }
func (t *sentencePiece) EOSID() int32     { return t.eos }
func (t *sentencePiece) UnkID() int32     { return t.model.unk }
func (t *sentencePiece) Digest() [32]byte { return t.digestWith(t.digest) }
