package tokenizer

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
	"golang.org/x/text/unicode/rangetable"
)

// wordPiece is BERT's tokenizer (Devlin et al., 2019), as the tokenizers library implements it.
type wordPiece struct {
	wordPieceSpec
	ids     map[string]int32
	longest int // longest is the length of the longest piece, in bytes.
	// raw and normal find the added tokens that match before and after normalization.
	raw, normal   *specials
	silent        map[int32]bool // silent marks the IDs that Decode skips.
	pad, eos, unk int32
	digest        [32]byte
}

// wordPieceSpec holds everything that determines the results.
type wordPieceSpec struct {
	Pieces       []string // Pieces is indexed by ID.
	Added        []addedToken
	Unknown      string
	Continuation string // Continuation starts the pieces that do not start a word.
	MaxWord      int    // A word with more characters is unknown.

	CleanText, SplitChinese, StripAccents, Lowercase bool
}

// parseWordPiece reads a tokenizer.json with a WordPiece model.
func parseWordPiece(data []byte) (s wordPieceSpec, err error) {
	var file struct {
		AddedTokens []addedToken `json:"added_tokens"`
		Normalizer  struct {
			Type         string
			CleanText    bool  `json:"clean_text"`
			Chinese      bool  `json:"handle_chinese_chars"`
			StripAccents *bool `json:"strip_accents"`
			Lowercase    bool
		}
		PreTokenizer struct{ Type string } `json:"pre_tokenizer"`
		Model        struct {
			Vocab        map[string]int32
			Unknown      string `json:"unk_token"`
			Continuation string `json:"continuing_subword_prefix"`
			MaxWord      int    `json:"max_input_chars_per_word"`
		}
	}
	if err := json.Unmarshal(data, &file); err != nil {
		return s, err
	}
	n, m := file.Normalizer, file.Model
	if n.Type != "BertNormalizer" || file.PreTokenizer.Type != "BertPreTokenizer" {
		return s, fmt.Errorf("WordPiece with the normalizer %q and the pre_tokenizer %q, "+
			"want BertNormalizer and BertPreTokenizer", n.Type, file.PreTokenizer.Type)
	}
	s = wordPieceSpec{
		Pieces: make([]string, len(m.Vocab)), Added: file.AddedTokens,
		Unknown: m.Unknown, Continuation: m.Continuation, MaxWord: m.MaxWord,
		CleanText: n.CleanText, SplitChinese: n.Chinese, Lowercase: n.Lowercase,
		StripAccents: *cmp.Or(n.StripAccents, &n.Lowercase),
	}
	for piece, id := range m.Vocab {
		if id < 0 || int(id) >= len(s.Pieces) || s.Pieces[id] != "" {
			return s, fmt.Errorf("the vocabulary's ids are not 0 to %d", len(s.Pieces)-1)
		}
		s.Pieces[id] = piece
	}
	return s, nil
}

func newWordPiece(s wordPieceSpec) (*wordPiece, error) {
	const maxWord = 1000 // Splitting a word takes quadratic time.
	if s.MaxWord < 1 || s.MaxWord > maxWord {
		return nil, fmt.Errorf("max_input_chars_per_word is %d, want 1 to %d", s.MaxWord, maxWord)
	}
	slices.SortStableFunc(s.Added, func(a, b addedToken) int { return cmp.Compare(a.ID, b.ID) })
	t := &wordPiece{wordPieceSpec: s, ids: make(map[string]int32, len(s.Pieces)), silent: map[int32]bool{}}
	for id, piece := range s.Pieces {
		t.ids[piece], t.longest = int32(id), max(t.longest, len(piece))
	}
	var raw, normal []addedToken
	for _, a := range s.Added {
		if int(a.ID) == len(t.Pieces) {
			t.Pieces = append(t.Pieces, a.Content)
		}
		if a.ID < 0 || int(a.ID) >= len(t.Pieces) || t.Pieces[a.ID] != a.Content {
			return nil, fmt.Errorf("added token %q has id %d, want that of its piece or the next id", a.Content, a.ID)
		}
		if t.silent[a.ID] = a.Special; !a.normalized() {
			raw = append(raw, a)
		} else if a.Content = t.normalize(a.Content); a.Content != "" &&
			!slices.ContainsFunc(normal, func(b addedToken) bool { return b.Content == a.Content }) {
			normal = append(normal, a)
		}
	}
	var errs [6]error
	t.raw, errs[0] = newSpecials(raw, isSpace)
	t.normal, errs[1] = newSpecials(normal, isSpace)
	t.unk, errs[2] = t.find(s.Unknown)
	t.pad, errs[3] = t.find("[PAD]", padPiece)
	t.eos, errs[4] = t.find("[SEP]", eosPiece)
	var canonical []byte
	canonical, errs[5] = json.Marshal(s)
	t.digest = sha256.Sum256(canonical)
	return t, cmp.Or(errs[:]...)
}

// find returns the ID of the first of the pieces that is an added token, or else in the vocabulary.
func (t *wordPiece) find(pieces ...string) (int32, error) {
	for _, a := range t.Added {
		if slices.Contains(pieces, a.Content) {
			return a.ID, nil
		}
	}
	if id, ok := t.ids[pieces[0]]; ok {
		return id, nil
	}
	return 0, fmt.Errorf("the vocabulary lacks %q", pieces[0])
}

func (t *wordPiece) Encode(text string) []int32 {
	ids := make([]int32, 0, len(text)/3+4)
	return t.raw.split(ids, text, func(ids []int32, text string) []int32 {
		return t.normal.split(ids, t.normalize(text), t.appendWords)
	})
}

// The tokenizers library classifies and decomposes characters by these versions of Unicode.
var (
	classified = rangetable.Assigned("8.0.0")
	decomposed = rangetable.Assigned("9.0.0")
)

// reclassified holds the former categories of the characters that later versions moved.
var reclassified = map[rune]*unicode.RangeTable{
	0x166d: unicode.P, 0x1734: unicode.Mn, 0x1885: unicode.L, 0x1886: unicode.L, 0xa9bd: unicode.Mc, 0x111c9: unicode.P,
	0x1171e: unicode.Mn,
}

// in reports whether r is in one of the categories according to the tokenizers library.
func in(r rune, categories ...*unicode.RangeTable) bool {
	if former, ok := reclassified[r]; ok {
		return slices.Contains(categories, former)
	}
	return unicode.In(r, categories...) && unicode.Is(classified, r)
}

// normalize implements BertNormalizer. Invalid UTF-8 counts as U+FFFD.
func (t *wordPiece) normalize(text string) string {
	out, ascii := make([]rune, 0, len(text)), true
	for _, r := range text {
		ascii = ascii && r < utf8.RuneSelf
		switch {
		case ' ' <= r && r <= '~':
			out = append(out, r)
		case t.CleanText && !strings.ContainsRune("\t\n\r", r) &&
			(r == utf8.RuneError || in(r, unicode.Cc, unicode.Cf, unicode.Co)):
		case t.CleanText && unicode.IsSpace(r):
			out = append(out, ' ')
		case t.SplitChinese && unicode.Is(chinese, r):
			out = append(out, ' ', r, ' ')
		default:
			out = append(out, r)
		}
	}
	if t.StripAccents && !ascii {
		out = slices.DeleteFunc(decompose(out), func(r rune) bool { return in(r, unicode.Mn) })
	}
	if t.Lowercase {
		return lower(string(out))
	}
	return string(out)
}

// chinese holds the CJK ideographs that BERT treats as words.
var chinese = &unicode.RangeTable{
	R16: []unicode.Range16{{Lo: 0x3400, Hi: 0x4dbf, Stride: 1}, {Lo: 0x4e00, Hi: 0x9fff, Stride: 1},
		{Lo: 0xf900, Hi: 0xfaff, Stride: 1}},
	R32: []unicode.Range32{{Lo: 0x20000, Hi: 0x2a6df, Stride: 1}, {Lo: 0x2a700, Hi: 0x2b81f, Stride: 1},
		{Lo: 0x2b920, Hi: 0x2ceaf, Stride: 1}, {Lo: 0x2f800, Hi: 0x2fa1f, Stride: 1}},
}

// decompose returns the NFD form of text. It works character by character, because norm.NFD would
// insert joiners into long runs of combining marks.
func decompose(text []rune) (out []rune) {
	for _, r := range text {
		if r < utf8.RuneSelf || !unicode.Is(decomposed, r) {
			out = append(out, r)
		} else {
			out = append(out, []rune(norm.NFD.String(string(r)))...)
		}
	}
	class := func(r rune) int {
		if r < utf8.RuneSelf || !unicode.Is(decomposed, r) {
			return 0
		}
		return int(norm.NFD.PropertiesString(string(r)).CCC())
	}
	for lo, hi := 0, 0; lo < len(out); lo = hi + 1 {
		for hi = lo; hi < len(out) && class(out[hi]) != 0; {
			hi++
		}
		slices.SortStableFunc(out[lo:hi], func(a, b rune) int { return class(a) - class(b) })
	}
	return out
}

// lower converts each character to lower case, like the tokenizers library.
func lower(text string) string { return strings.ToLower(strings.ReplaceAll(text, "İ", "i\u0307")) }

// appendWords splits normalized text at white space and around punctuation, and encodes each word.
func (t *wordPiece) appendWords(ids []int32, text string) []int32 {
	start := 0
	for i, r := range text {
		punctuation := r < utf8.RuneSelf && unicode.IsSymbol(r) || in(r, unicode.P)
		if !punctuation && !unicode.IsSpace(r) {
			continue
		}
		ids, start = t.appendWord(ids, text[start:i]), i+utf8.RuneLen(r)
		if punctuation {
			ids = t.appendWord(ids, text[i:start])
		}
	}
	return t.appendWord(ids, text[start:])
}

// appendWord appends the longest pieces from left to right, or one unknown token if any is missing.
func (t *wordPiece) appendWord(ids []int32, word string) []int32 {
	if utf8.RuneCountInString(word) > t.MaxWord {
		return append(ids, t.unk)
	}
	first, prefix := len(ids), ""
	for word != "" {
		n := min(len(word), t.longest)
		for ; n > 0; n-- {
			if id, ok := t.ids[prefix+word[:n]]; ok {
				ids = append(ids, id)
				break
			}
		}
		if n == 0 {
			return append(ids[:first], t.unk)
		}
		word, prefix = word[n:], t.Continuation
	}
	return ids
}

func (t *wordPiece) Decode(ids []int32) string {
	var out strings.Builder
	for _, id := range ids {
		if id < 0 || int(id) >= len(t.Pieces) || t.silent[id] {
			continue
		}
		piece := t.Pieces[id]
		if rest, ok := strings.CutPrefix(piece, t.Continuation); ok && out.Len() > 0 {
			piece = rest
		} else if out.Len() > 0 {
			piece = " " + piece
		}
		out.WriteString(cleanUp(piece))
	}
	return out.String()
}

func (t *wordPiece) VocabSize() int   { return len(t.Pieces) }
func (t *wordPiece) PadID() int32     { return t.pad }
func (t *wordPiece) EOSID() int32     { return t.eos }
func (t *wordPiece) UnkID() int32     { return t.unk }
func (t *wordPiece) Digest() [32]byte { return t.digest }
