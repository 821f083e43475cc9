package tokenizer

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// SecondType is set in the IDs that [EncodeFields] returns for tokens of type 1, which BERT gives
// to the second text of a pair.
const SecondType = 1 << 30

// template holds the special tokens around one text or a pair of texts.
type template struct {
	Parts [][]int32 // Parts[i] precedes text i, and the last part ends the input.
	Types []int32   // Types holds 0 or SecondType for each text.
}

// size returns the number of special tokens.
func (t template) size() (n int) {
	for _, part := range t.Parts {
		n += len(part)
	}
	return n
}

func (t template) fill(texts ...[]int32) (ids []int32) {
	for i, text := range texts {
		ids = append(ids, t.Parts[i]...)
		for _, id := range text {
			ids = append(ids, id|t.Types[i])
		}
	}
	return append(ids, t.Parts[len(texts)]...)
}

// templated is an encoder's tokenizer, which adds other special tokens than T5's final </s>.
type templated struct {
	Tokenizer
	single, pair template // pair has no parts if the model does not separate two texts.
	SentenceSettings
}

func (t *templated) Encode(text string) []int32 {
	if t.Lowercase {
		text = lower(text)
	}
	return t.Tokenizer.Encode(text)
}

func (t *templated) Digest() [32]byte {
	return sha256.Sum256(fmt.Appendf(nil, "%x %v %v %+q %t %d",
		t.Tokenizer.Digest(), t.single, t.pair, t.Prefix, t.Lowercase, t.MaxLength))
}

// MaxLength returns the longest input, in tokens, that the tokenizer's model was configured for, or
// 0 if there is no limit. [EncodeFields] truncates to it if it truncates at all.
func MaxLength(t Tokenizer) int {
	if t, ok := t.(*templated); ok {
		return t.MaxLength
	}
	return 0
}

// SeparatesPairs reports whether [EncodeFields] encodes a text with two fields as a pair.
func SeparatesPairs(t Tokenizer) bool {
	encoder, ok := t.(*templated)
	return ok && encoder.pair.Parts != nil
}

// encodeFields implements EncodeFields.
func (t *templated) encodeFields(text string, fields []Span, limit int) (ids, removed []int32) {
	if t.MaxLength > 0 {
		limit = min(limit, t.MaxLength)
	}

	text, fields = t.withPrefix(text, fields)
	if len(fields) != 2 || t.pair.Parts == nil {
		ids = t.Encode(text)
		excess := len(ids) + t.single.size() - limit
		if limit > 0 && excess > 0 {
			spans := tokenSpans(t, text, fields, ids)
			ids, removed = remove(ids, cutsFor(t, spans, len(ids), excess))
		}
		return t.single.fill(ids), removed
	}

	split, resume := pairBounds(text, fields)
	first := t.Encode(text[:split])
	second := t.Encode(text[resume:])

	excess := len(first) + len(second) + t.pair.size() - limit
	if limit > 0 && excess > 0 {
		firstSpans := tokenSpans(t, text[:split], fields[:1], first)
		secondSpans := tokenSpans(t, text[resume:], shifted(fields[1:], -resume), second)
		spans := slices.Concat(firstSpans, shifted(secondSpans, len(first)))
		if spans[0].End-spans[0].Start > spans[1].End-spans[1].Start {
			slices.Reverse(spans) // As in Transformers, the longer text keeps an odd token.
		}

		cuts := cutsFor(t, spans, len(first)+len(second), excess)
		keptFirst := len(first)
		slices.SortFunc(cuts, func(a, b Span) int { return a.Start - b.Start })
		for _, cut := range cuts {
			keptFirst -= max(0, min(cut.End, len(first))-cut.Start)
		}

		ids, removed = remove(slices.Concat(first, second), cuts)
		first, second = ids[:keptFirst], ids[keptFirst:]
	}

	return t.pair.fill(first, second), removed
}

// withPrefix prepends the prefix to a text. A text without known fields counts as one, so that
// truncation keeps the prefix.
func (t *templated) withPrefix(text string, fields []Span) (string, []Span) {
	if len(fields) == 0 {
		fields = []Span{{0, len(text)}}
	}
	return t.Prefix + text, shifted(fields, len(t.Prefix))
}

// pairBounds returns where the first text of a pair ends and where the second starts. White space
// that the template puts between them belongs to neither.
func pairBounds(text string, fields []Span) (split, resume int) {
	split = fields[0].End
	return split, fields[1].Start - len(strings.TrimLeftFunc(text[split:fields[1].Start], isSpace))
}

func shifted(spans []Span, by int) (out []Span) {
	for _, s := range spans {
		out = append(out, Span{s.Start + by, s.End + by})
	}
	return out
}

// postProcessor is the post_processor of tokenizer.json.
type postProcessor struct {
	Type string `json:"type"`

	Processors []*postProcessor // Processors holds the steps of a Sequence.

	// These fields are used by TemplateProcessing.
	Single, Pair []struct{ SpecialToken, Sequence *templateItem }
	Specials     map[string]struct{ IDs []int32 } `json:"special_tokens"`

	// These fields, each a token and its ID, are used by BertProcessing and RobertaProcessing.
	CLS, SEP [2]any
}

type templateItem struct {
	ID   string
	Type int32 `json:"type_id"`
}

// templates returns the templates for one text and for a pair.
func (p *postProcessor) templates() (single, pair template, err error) {
	cls, _ := p.CLS[1].(float64)
	sep, _ := p.SEP[1].(float64)
	start := []int32{int32(cls)}
	end := []int32{int32(sep)}
	single = template{[][]int32{start, end}, []int32{0}}
	switch p.Type {
	case "BertProcessing":
		return single, template{[][]int32{start, end, {end[0] | SecondType}}, []int32{0, SecondType}}, nil
	case "RobertaProcessing":
		return single, template{[][]int32{start, {end[0], end[0]}, end}, []int32{0, 0}}, nil
	case "TemplateProcessing":
		single, err = p.parse(p.Single, "A")
		if err == nil && p.Pair != nil {
			pair, err = p.parse(p.Pair, "AB")
		}
		return single, pair, err
	}

	return single, pair, fmt.Errorf("type %q, want TemplateProcessing, BertProcessing or RobertaProcessing", p.Type)
}

// startsText reports whether p, which may be nil, puts a special token before the text.
func (p *postProcessor) startsText() bool {
	if p == nil {
		return false
	}
	single, _, err := p.templates()
	return err == nil && len(single.Parts[0]) > 0
}

// endsText reports whether p, which may be nil, puts a special token after the text.
func (p *postProcessor) endsText() bool {
	if p == nil {
		return false
	}
	single, _, err := p.templates()
	return err == nil && len(single.Parts[1]) > 0
}

// parse converts a template whose texts must be named by the letters of want.
func (p *postProcessor) parse(items []struct{ SpecialToken, Sequence *templateItem }, want string) (template, error) {
	t := template{Parts: [][]int32{nil}}
	texts := ""
	for _, item := range items {
		it := cmp.Or(item.Sequence, item.SpecialToken)
		switch {
		case it == nil || it.Type < 0 || it.Type > 1:
			return t, errors.New("an item is not a text or special token of type 0 or 1")
		case item.Sequence != nil:
			t.Parts = append(t.Parts, nil)
			t.Types = append(t.Types, it.Type*SecondType)
			texts += it.ID
		default:
			last := len(t.Parts) - 1
			for _, id := range p.Specials[it.ID].IDs {
				t.Parts[last] = append(t.Parts[last], id|(it.Type*SecondType))
			}
		}
	}

	if texts != want || len(t.Types) != len(want) {
		return t, fmt.Errorf("a template has the texts %q, want %q", texts, want)
	}
	return t, nil
}

// withTemplates applies a post-processor, which may be nil, to t. It returns t if no token precedes
// the text, as in T5.
func withTemplates(t Tokenizer, p *postProcessor, cfg *config) (Tokenizer, error) {
	if p == nil {
		return t, nil
	}

	single, pair, err := p.templates()
	if err != nil {
		return nil, fmt.Errorf("%s's post_processor: %w", jsonFile, err)
	}

	parts := slices.Concat(single.Parts, pair.Parts)
	for _, id := range slices.Concat(parts...) {
		id &^= SecondType
		if id < 0 || int(id) >= t.VocabSize() {
			return nil, fmt.Errorf("%s's post_processor has the id %d, want 0 to %d", jsonFile, id, t.VocabSize()-1)
		}
	}

	if len(single.Parts[0]) == 0 {
		return t, nil
	}
	return &templated{t, single, pair, SentenceSettings{MaxLength: cfg.maxLength()}}, nil
}

// SentenceSettings holds the preprocessing that the files of sentence-transformers specify.
type SentenceSettings struct {
	Prefix    string // Prefix is the default prompt, which precedes each text.
	Lowercase bool
	MaxLength int // MaxLength is in tokens, or 0 if it is not specified.
}

// ParseSentenceSettings reads the files of sentence-transformers. file returns the content of one,
// or nil if it is absent.
func ParseSentenceSettings(file func(name string) []byte) (SentenceSettings, error) {
	var s struct {
		MaxLength int               `json:"max_seq_length"`
		Lowercase bool              `json:"do_lower_case"`
		Prompts   map[string]string `json:"prompts"`
		Default   string            `json:"default_prompt_name"`
	}

	for _, name := range []string{"sentence_bert_config.json", "config_sentence_transformers.json"} {
		if data := file(name); data != nil {
			if err := json.Unmarshal(data, &s); err != nil {
				return SentenceSettings{}, fmt.Errorf("%s: %w", name, err)
			}
		}
	}

	prefix, ok := s.Prompts[s.Default]
	if !ok && s.Default != "" {
		return SentenceSettings{}, fmt.Errorf("config_sentence_transformers.json: default_prompt_name is %q, "+
			"want the name of one of its prompts", s.Default)
	}
	return SentenceSettings{prefix, s.Lowercase, max(s.MaxLength, 0)}, nil
}

// withSentenceSettings applies the files of sentence-transformers, if there are any.
func withSentenceSettings(t Tokenizer, fsys fs.FS, cfg *config) (Tokenizer, error) {
	if _, err := fs.Stat(fsys, "modules.json"); errors.Is(err, fs.ErrNotExist) {
		return t, nil
	} else if err != nil {
		return nil, err
	}

	var failed error
	s, err := ParseSentenceSettings(func(name string) []byte {
		data, err := readFile(fsys, name)
		if !errors.Is(err, fs.ErrNotExist) {
			failed = cmp.Or(failed, err)
		}
		return data
	})

	err = cmp.Or(failed, err)
	if err != nil {
		return nil, err
	}

	out, ok := t.(*templated)
	if !ok {
		out = &templated{Tokenizer: t, single: template{[][]int32{nil, {t.EOSID()}}, []int32{0}}}
	}

	s.MaxLength = cmp.Or(s.MaxLength, cfg.maxLength())
	out.SentenceSettings = s
	return out, nil
}
