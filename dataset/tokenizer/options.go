package tokenizer

import (
	"cmp"
	"encoding/json"
	"slices"
	"strings"
)

// The classes of Transformers let options in tokenizer_config.json override tokenizer.json. This
// file applies them to encoders.

var (
	bertClasses    = []string{"BertTokenizer", "DistilBertTokenizer", "ElectraTokenizer", "MPNetTokenizer"}
	robertaClasses = []string{"RobertaTokenizer"}
)

// hasClass reports whether the config names one of the classes, or its fast variant.
func (c *config) hasClass(classes []string) bool {
	return slices.Contains(classes, strings.TrimSuffix(c.Class, "Fast"))
}

// overrideWordPiece applies the config's options, and the defaults of a named class. A generic
// class ignores them.
func (c *config) overrideWordPiece(file *wordPieceJSON) {
	n := &file.Normalizer
	if c.hasClass(bertClasses) {
		n.Lowercase = true
		n.SplitChinese = true
		n.StripAccents = nil
	} else if c.Class != "" {
		return
	}

	n.Lowercase = *cmp.Or(c.Lowercase, &n.Lowercase)
	n.SplitChinese = *cmp.Or(c.SplitChinese, &n.SplitChinese)
	n.StripAccents = cmp.Or(c.StripAccents, n.StripAccents)
}

// overrideBPE is like overrideWordPiece for RoBERTa.
func (c *config) overrideBPE(file *bpeJSON) {
	pre := &file.PreTokenizer
	if c.hasClass(robertaClasses) {
		pre.PrefixSpace = false
	} else if c.Class != "" {
		return
	}
	pre.PrefixSpace = *cmp.Or(c.PrefixSpace, &pre.PrefixSpace)
}

// WithoutOverrides returns t as versions before 0.4.0 read it, which ignored the options that
// override an encoder's tokenizer.json.
func WithoutOverrides(t Tokenizer) (Tokenizer, error) {
	encoder, ok := t.(*templated)
	if !ok || encoder.withoutOverrides == nil {
		return t, nil
	}

	original, err := encoder.withoutOverrides()
	if err != nil || original.Digest() == encoder.Tokenizer.Digest() {
		return t, err
	}
	former := *encoder
	former.Tokenizer = original
	return &former, nil
}

// UnsupportedOptions returns the keys of a tokenizer_config.json that change the tokens in
// Transformers, but that t does not apply.
func UnsupportedOptions(t Tokenizer, configJSON []byte) (keys []string) {
	var options map[string]any
	if DecoderOnly(t) || json.Unmarshal(configJSON, &options) != nil {
		return nil // A conversation has its own rules for truncation and special tokens.
	}

	if encoder, ok := t.(*templated); ok {
		t = encoder.Tokenizer
	}
	if _, unigram := t.(*sentencePiece); unigram && options["add_prefix_space"] == false {
		keys = append(keys, "add_prefix_space")
	}
	if options["split_special_tokens"] == true {
		keys = append(keys, "split_special_tokens")
	}
	if options["truncation_side"] == "left" {
		keys = append(keys, "truncation_side")
	}
	return keys
}

// ClassOptions returns the options of tokenizer_config.json with which the model's class in
// Transformers tokenizes like t, whatever its defaults are. t may be nil.
func ClassOptions(t Tokenizer) map[string]any {
	switch t := t.(type) {
	case *templated:
		return ClassOptions(t.Tokenizer)
	case *wordPiece:
		n := t.Normalizer
		return map[string]any{
			"do_lower_case": n.Lowercase, "tokenize_chinese_chars": n.SplitChinese, "strip_accents": *n.StripAccents,
		}
	case *bpe:
		return map[string]any{"add_prefix_space": t.prefixSpace}
	}
	return nil
}
