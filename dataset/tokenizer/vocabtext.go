package tokenizer

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// bertConfig holds the fields of tokenizer_config.json that apply to WordPiece. Nil means true.
type bertConfig struct {
	Lowercase    *bool     `json:"do_lower_case"`
	SplitChinese *bool     `json:"tokenize_chinese_chars"`
	StripAccents *bool     `json:"strip_accents"` // Nil means Lowercase here.
	CLS          tokenText `json:"cls_token"`
	SEP          tokenText `json:"sep_token"`
	Mask         tokenText `json:"mask_token"`
}

// openVocabText reads a WordPiece vocabulary with one piece per line, like Transformers'
// BertTokenizer. The vocabulary must have BERT's special tokens, so no other text passes for one.
func openVocabText(data []byte, cfg *config) (Tokenizer, error) {
	class := strings.TrimSuffix(cfg.Class, "Fast")
	if !slices.Contains([]string{"", "BertTokenizer", "DistilBertTokenizer", "ElectraTokenizer"}, class) {
		return nil, fmt.Errorf("%s is supported only for BertTokenizer, not %q; load the tokenizer in Python and "+
			"save it again, which writes %s", vocabFile, cfg.Class, jsonFile)
	}

	var file wordPieceJSON
	file.Normalizer.Type = "BertNormalizer"
	file.Normalizer.CleanText = true
	file.Normalizer.SplitChinese = true
	file.Normalizer.Lowercase = true
	file.PreTokenizer.Type = "BertPreTokenizer"

	model := &file.Model
	model.Unknown = string(cmp.Or(cfg.Unknown, "[UNK]"))
	model.Continuation = "##"
	model.MaxWord = 100
	model.Vocab = map[string]int32{}
	for line := range strings.Lines(string(data)) {
		piece := strings.TrimRight(line, "\r\n")
		if _, repeated := model.Vocab[piece]; repeated {
			return nil, fmt.Errorf("%s: line %d repeats a piece", vocabFile, len(model.Vocab)+1)
		}
		model.Vocab[piece] = int32(len(model.Vocab))
	}

	cls := string(cmp.Or(cfg.CLS, "[CLS]"))
	sep := string(cmp.Or(cfg.SEP, "[SEP]"))
	file.AddedTokens = slices.Concat(cfg.tokens, cfg.external)
	for _, piece := range []string{string(cmp.Or(cfg.Pad, "[PAD]")), model.Unknown, cls, sep} {
		if _, ok := model.Vocab[piece]; !ok {
			return nil, fmt.Errorf("%s lacks the special token %q", vocabFile, piece)
		}
		file.addSpecial(piece)
	}
	file.addSpecial(string(cmp.Or(cfg.Mask, "[MASK]")))
	slices.SortStableFunc(file.AddedTokens, func(a, b addedToken) int { return cmp.Compare(a.ID, b.ID) })

	converted, err := json.Marshal(file)
	if err != nil {
		return nil, err
	}
	t, err := openWordPiece(converted, cfg)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", vocabFile, err)
	}

	post := &postProcessor{Type: "BertProcessing"}
	post.CLS[1] = float64(model.Vocab[cls])
	post.SEP[1] = float64(model.Vocab[sep])
	return withTemplates(t, post, cfg)
}

// addSpecial makes a piece of the vocabulary a special token, unless it is an added token already.
func (f *wordPieceJSON) addSpecial(piece string) {
	id, ok := f.Model.Vocab[piece]
	if ok && !slices.ContainsFunc(f.AddedTokens, func(a addedToken) bool { return a.Content == piece }) {
		f.AddedTokens = append(f.AddedTokens, addedToken{ID: id, Content: piece, Special: true, Normalized: new(false)})
	}
}
