package tokenizer

import (
	"cmp"
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"
)

// The classes of Transformers let options in tokenizer_config.json override tokenizer.json. This
// file applies them to encoders and T5.

const (
	prefixSpaceKey  = "add_prefix_space"
	splitSpecialKey = "split_special_tokens"
)

var (
	bertClasses    = []string{"BertTokenizer", "DistilBertTokenizer", "ElectraTokenizer", "MPNetTokenizer"}
	robertaClasses = []string{"RobertaTokenizer"}
	genericClasses = []string{"PreTrainedTokenizer", "TokenizersBackend"}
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

// inputOptions holds the options that apply to more than one kind of vocabulary. They do not apply
// to a decoder-only model, because a conversation has its own rules for both.
type inputOptions struct {
	splitsSpecial bool // splitsSpecial encodes the names of special tokens as ordinary text.
	truncatesLeft bool // truncatesLeft keeps the last tokens instead of the first.
}

func (o inputOptions) options() inputOptions { return o }

// digestWith returns the digest of a vocabulary with these options. The defaults do not change it.
func (o inputOptions) digestWith(vocabulary [32]byte) [32]byte {
	if o == (inputOptions{}) {
		return vocabulary
	}
	return sha256.Sum256(fmt.Appendf(nil, "%x %t %t", vocabulary, o.splitsSpecial, o.truncatesLeft))
}

// optionsOf returns the options that t applies.
func optionsOf(t Tokenizer) inputOptions {
	if t, ok := vocabularyOf(t).(interface{ options() inputOptions }); ok {
		return t.options()
	}
	return inputOptions{}
}

// vocabularyOf returns t without an encoder's templates.
func vocabularyOf(t Tokenizer) Tokenizer {
	if encoder, ok := t.(*templated); ok {
		return encoder.Tokenizer
	}
	return t
}

// withOptions returns a copy of t that applies those of the options that it supports.
func withOptions(t Tokenizer, o inputOptions) Tokenizer {
	switch t := t.(type) {
	case *templated:
		changed := *t
		changed.Tokenizer = withOptions(t.Tokenizer, o)
		return &changed
	case *wordPiece:
		changed := *t
		changed.inputOptions = o
		return &changed
	case *bpe:
		changed := *t
		changed.inputOptions = o
		return &changed
	case *byteLevel:
		changed := *t
		changed.inputOptions = o
		return &changed
	case *sentencePiece:
		changed := *t
		changed.inputOptions = inputOptions{truncatesLeft: o.truncatesLeft} // See CheckOptions.
		return &changed
	}
	return t
}

// inputOptions returns the options that the files request. truncation_side takes precedence over
// the direction in tokenizer.json.
func (c *config) inputOptions() inputOptions {
	side := cmp.Or(c.TruncationSide, strings.ToLower(c.truncationDirection))
	return inputOptions{splitsSpecial: c.SplitSpecial, truncatesLeft: side == "left"}
}

// TruncatesLeft reports whether [EncodeFields] and [EncodeWindows] remove the first tokens of a
// field or text instead of the last.
func TruncatesLeft(t Tokenizer) bool { return optionsOf(t).truncatesLeft }

// unsupportedOption is an option that no tokenizer of this package can apply as Transformers does.
type unsupportedOption struct{ key, reason string }

// unsupportedOptions returns those that the config sets for the vocabulary of t.
func (c *config) unsupportedOptions(t Tokenizer) (options []unsupportedOption) {
	unigram, ok := vocabularyOf(t).(*sentencePiece)
	if !ok {
		return nil
	}

	// Only version 4 applies it to T5, and only version 5 to XLM-RoBERTa.
	omitsPrefix := c.PrefixSpace != nil && !*c.PrefixSpace && !c.hasClass(genericClasses)
	if omitsPrefix && unigram.norm.dummyPrefix {
		options = append(options, unsupportedOption{prefixSpaceKey, "gives different tokens in Transformers 4 and 5"})
	}
	if c.SplitSpecial {
		options = append(options, unsupportedOption{splitSpecialKey, "does not split them even in Transformers"})
	}
	return options
}

// CheckOptions returns an error if configJSON, the tokenizer_config.json of t, has an option with
// which a model that is trained here would get other tokens in Transformers. configJSON may be nil.
func CheckOptions(t Tokenizer, configJSON []byte) error {
	if configJSON == nil {
		return nil
	}
	c, err := parseConfig(configJSON)
	if err != nil {
		return err
	}

	if options := c.unsupportedOptions(t); options != nil {
		return fmt.Errorf("%s sets %s, which is not supported for a Unigram vocabulary because "+
			"it %s; remove the option from that file in a copy of the model", configFile, options[0].key,
			options[0].reason)
	}
	return nil
}

// IgnoredOptions returns the keys of a tokenizer_config.json that change the tokens in
// Transformers, but that t does not apply. Training refuses them, but an adapter of another tool may
// have them.
func IgnoredOptions(t Tokenizer, configJSON []byte) (keys []string) {
	c, err := parseConfig(configJSON)
	if err != nil || DecoderOnly(t) {
		return nil
	}

	for _, option := range c.unsupportedOptions(t) {
		keys = append(keys, option.key)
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
		return map[string]any{prefixSpaceKey: t.prefixSpace}
	}
	return nil
}
