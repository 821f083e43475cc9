package tokenizer

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"

	"github.com/dptune/dpt/dataset/internal/ucd"
)

// wordPiece is BERT's tokenizer (Devlin et al., 2019), as the tokenizers library implements it.
type wordPiece struct {
	vocabulary
	wordPieceJSON
	longest     int  // longest is the length of the longest piece, in bytes.
	lowersFirst bool // lowersFirst converts the text to lower case before the BertNormalizer.
}

// wordPieceJSON is the subset of tokenizer.json that determines the results.
type wordPieceJSON struct {
	AddedTokens []addedToken `json:"added_tokens"`
	Normalizer  struct {
		Type         string
		CleanText    bool  `json:"clean_text"`
		SplitChinese bool  `json:"handle_chinese_chars"`
		StripAccents *bool `json:"strip_accents"` // StripAccents defaults to Lowercase.
		Lowercase    bool
	}
	PreTokenizer struct{ Type string } `json:"pre_tokenizer"`
	Model        struct {
		Vocab        map[string]int32
		Unknown      string `json:"unk_token"`
		Continuation string `json:"continuing_subword_prefix"` // It starts the pieces inside a word.
		MaxWord      int    `json:"max_input_chars_per_word"`  // A longer word is unknown.
	}
}

func openWordPiece(data []byte, cfg *config) (Tokenizer, error) {
	const maxWord = 1000 // Splitting a word takes quadratic time.
	t := &wordPiece{}
	if err := json.Unmarshal(data, &t.wordPieceJSON); err != nil {
		return nil, err
	}
	if err := t.flattenNormalizer(data); err != nil {
		return nil, err
	}
	if t.Normalizer.Type != "BertNormalizer" || t.PreTokenizer.Type != "BertPreTokenizer" {
		return nil, fmt.Errorf("WordPiece with the normalizer %q and the pre_tokenizer %q, "+
			"want BertNormalizer and BertPreTokenizer", t.Normalizer.Type, t.PreTokenizer.Type)
	}
	if t.Model.MaxWord < 1 || t.Model.MaxWord > maxWord {
		return nil, fmt.Errorf("max_input_chars_per_word is %d, want 1 to %d", t.Model.MaxWord, maxWord)
	}

	cfg.overrideWordPiece(&t.wordPieceJSON)
	t.Normalizer.StripAccents = cmp.Or(t.Normalizer.StripAccents, &t.Normalizer.Lowercase)
	for piece := range t.Model.Vocab {
		t.longest = max(t.longest, len(piece))
	}

	var spec any = t.wordPieceJSON
	if t.lowersFirst && !t.Normalizer.Lowercase { // Otherwise the step has no effect.
		spec = []any{"Lowercase", spec}
	}
	return t, t.init(t.Model.Vocab, t.AddedTokens, t.Model.Unknown, t.normalize, spec)
}

// flattenNormalizer replaces a Sequence with its BertNormalizer, if only Lowercase steps precede
// that. sentence-transformers adds one each time that it loads a model with do_lower_case.
func (t *wordPiece) flattenNormalizer(data []byte) error {
	var file struct{ Normalizer json.RawMessage }
	if err := json.Unmarshal(data, &file); err != nil || t.Normalizer.Type != "Sequence" {
		return err
	}

	const maxSteps = 16
	pending := []json.RawMessage{file.Normalizer}
	for range maxSteps {
		var step struct {
			Type        string
			Normalizers []json.RawMessage
		}
		if len(pending) == 0 || json.Unmarshal(pending[0], &step) != nil {
			break
		}

		switch {
		case step.Type == "BertNormalizer" && len(pending) == 1:
			return json.Unmarshal(pending[0], &t.Normalizer)
		case step.Type == "Lowercase":
			t.lowersFirst = true
		case step.Type != "Sequence":
			return fmt.Errorf("WordPiece with the normalizer %q in a Sequence, want only Lowercase and then "+
				"BertNormalizer", step.Type)
		}
		pending = append(step.Normalizers, pending[1:]...)
	}
	return nil // The caller rejects the Sequence.
}

func (t *wordPiece) Encode(text string) []int32 { return t.encode(text, t.normalize, t.appendWords) }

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
	return unicode.In(r, categories...) && ucd.V8.Has(r)
}

// normalize implements BertNormalizer. Invalid UTF-8 counts as U+FFFD.
func (t *wordPiece) normalize(text string) string {
	if t.lowersFirst {
		text = lower(text)
	}

	n := &t.Normalizer
	out := make([]rune, 0, len(text))
	ascii := true
	for _, r := range text {
		ascii = ascii && r < utf8.RuneSelf
		switch {
		case ' ' <= r && r <= '~':
			out = append(out, r)
		case n.CleanText && !strings.ContainsRune("\t\n\r", r) &&
			(r == utf8.RuneError || in(r, unicode.Cc, unicode.Cf, unicode.Co)):
		case n.CleanText && unicode.IsSpace(r):
			out = append(out, ' ')
		case n.SplitChinese && unicode.Is(chinese, r):
			out = append(out, ' ', r, ' ')
		default:
			out = append(out, r)
		}
	}

	if *n.StripAccents && !ascii {
		out = slices.DeleteFunc(decompose(out), func(r rune) bool { return in(r, unicode.Mn) })
	}
	if n.Lowercase {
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
		if r < utf8.RuneSelf || !ucd.V9.Has(r) {
			out = append(out, r)
		} else {
			out = append(out, []rune(norm.NFD.String(string(r)))...)
		}
	}

	class := func(r rune) int {
		if r < utf8.RuneSelf || !ucd.V9.Has(r) {
			return 0
		}
		return int(norm.NFD.PropertiesString(string(r)).CCC())
	}

	// Sort each run of combining marks by combining class.
	for lo := 0; lo < len(out); {
		hi := lo
		for hi < len(out) && class(out[hi]) != 0 {
			hi++
		}
		slices.SortStableFunc(out[lo:hi], func(a, b rune) int { return class(a) - class(b) })
		lo = hi + 1
	}

	return out
}

// lower converts each character to lower case, like the tokenizers library.
func lower(text string) string { return strings.ToLower(strings.ReplaceAll(text, "İ", "i\u0307")) }

// appendWords splits normalized text at white space and around punctuation, and encodes each word.
func (t *wordPiece) appendWords(ids []int32, text string) []int32 {
	start := 0
	for i, r := range text {
		punctuation := (r < utf8.RuneSelf && unicode.IsSymbol(r)) || in(r, unicode.P)
		if !punctuation && !unicode.IsSpace(r) {
			continue
		}
		ids = t.appendWord(ids, text[start:i])
		start = i + utf8.RuneLen(r)
		if punctuation {
			ids = t.appendWord(ids, text[i:start])
		}
	}

	return t.appendWord(ids, text[start:])
}

// appendWord appends the longest pieces from left to right, or one unknown token if any is missing.
func (t *wordPiece) appendWord(ids []int32, word string) []int32 {
	if utf8.RuneCountInString(word) > t.Model.MaxWord {
		return append(ids, t.unk)
	}

	first := len(ids)
	prefix := ""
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
		word = word[n:]
		prefix = t.Model.Continuation
	}

	return ids
}

func (t *wordPiece) Decode(ids []int32) string {
	var out strings.Builder
	for _, piece := range t.decoded(ids) {
		if rest, ok := strings.CutPrefix(piece, t.Model.Continuation); ok && out.Len() > 0 {
			piece = rest
		} else if out.Len() > 0 {
			piece = " " + piece
		}
		out.WriteString(cleanUp(piece))
	}
	return out.String()
}

// cleanUp removes the spaces that WordPiece, which discards white space, would put before
// punctuation.
func cleanUp(s string) string {
	for _, r := range [...][2]string{
		{" .", "."}, {" ?", "?"}, {" !", "!"}, {" ,", ","}, {" ' ", "'"},
		{" n't", "n't"}, {" 'm", "'m"}, {" 's", "'s"}, {" 've", "'ve"}, {" 're", "'re"},
	} {
		s = strings.ReplaceAll(s, r[0], r[1])
	}
	return s
}
