package tokenizer

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"
)

// This file holds the SentencePiece BPE of Llama 2 and TinyLlama. It merges characters instead of
// bytes, does not split the text into words, and writes a space as "▁".

// These say which texts between added tokens get a leading space.
const (
	prependNever  = "never"
	prependFirst  = "first"  // Only the start of the input gets one, unless it has one.
	prependAlways = "always" // Each text gets one, unless it has one.
	prependExtra  = "extra"  // Each text gets one more.
)

// metaspace configures a SentencePiece BPE. It is zero for a byte-level one.
type metaspace struct {
	prepend string
	strips  bool // strips removes a leading space from decoded text.
}

// setMetaspace reads the two layouts of tokenizer.json that Transformers has written for Llama.
func (t *causal) setMetaspace(file causalJSON, cfg *config) error {
	pre := file.PreTokenizer
	var steps []string
	if n := file.Normalizer; n != nil {
		for _, step := range append([]causalNormalizer{*n}, n.Steps...) {
			steps = append(steps, step.Type+step.Prepend+step.Pattern.String+step.Content)
		}
	}

	const replace = "Replace " + space
	switch normalizer := strings.TrimSuffix(strings.Join(steps, ","), "Sequence"); {
	case pre.Type == "" && normalizer == "Sequence,Prepend"+space+","+replace:
		t.spaces.prepend = prependExtra
	case pre.Type == "" && (normalizer == replace || normalizer == "Sequence,"+replace):
		t.spaces.prepend = prependNever
	case pre.Type == "Metaspace" && normalizer == "" && pre.Replacement == space && pre.Split != nil && !*pre.Split:
		t.spaces.prepend = pre.PrependScheme
	default:
		return errors.New("this form of BPE with byte_fallback is not supported, want Llama 2's")
	}

	// Transformers 5 replaces these steps with those of the tokenizer's class.
	if strings.HasPrefix(cfg.Class, "LlamaTokenizer") {
		switch {
		case cfg.PrefixSpace != nil && !*cfg.PrefixSpace:
			t.spaces.prepend = prependNever
		case cfg.Legacy:
			t.spaces.prepend = prependAlways
		default:
			t.spaces.prepend = prependFirst
		}
	}

	switch t.spaces.prepend {
	case prependNever:
	case prependFirst, prependAlways, prependExtra:
		t.spaces.strips = true
	default:
		return fmt.Errorf("the prepend_scheme is %.40q, want always, first or never", t.spaces.prepend)
	}
	t.splitter = SentencePieceBPE
	return nil
}

// setBytePieces finds the tokens that encode the characters which the vocabulary lacks.
func (t *causal) setBytePieces() error {
	for b := range t.bytes {
		piece := fmt.Sprintf("<0x%02X>", b)
		id, ok := t.ids[piece]
		if !ok {
			return fmt.Errorf("the vocabulary lacks %s, which byte_fallback needs", piece)
		}
		t.bytes[b] = id
	}
	return nil
}

// appendSentence encodes a text without added tokens. first is set if it starts the input.
func (t *causal) appendSentence(ids []int32, text string, first bool) []int32 {
	if text == "" {
		return ids
	}

	text = strings.ReplaceAll(text, " ", space)
	wantsSpace := t.spaces.prepend == prependAlways || (t.spaces.prepend == prependFirst && first)
	if t.spaces.prepend == prependExtra || (wantsSpace && !strings.HasPrefix(text, space)) {
		text = space + text
	}

	var characters []int32
	for _, r := range text {
		if id, ok := t.ids[string(r)]; ok {
			characters = append(characters, id)
			continue
		}
		for _, b := range []byte(string(r)) {
			characters = append(characters, t.bytes[b])
		}
	}
	return t.appendMerged(ids, characters)
}

// GGUFAddsSpaces reports whether llama.cpp and Ollama put extra spaces in the prompts of t. They
// add a space after a special token even if the template writes one there, which t does not.
func GGUFAddsSpaces(t Tokenizer) bool {
	c, ok := t.(*causal)
	if !ok || c.spaces.prepend != prependAlways {
		return false
	}

	prompt, err := c.render(probe.with(probeReply).with(probe.Messages[0]), true)
	return err == nil && slices.ContainsFunc(c.tokenize(prompt).runs, func(r run) bool {
		return strings.HasPrefix(prompt.String[r.bytes.Start:r.bytes.End], " ")
	})
}

func (t *causal) Decode(ids []int32) string {
	if t.splitter != SentencePieceBPE {
		return t.bpe.Decode(ids)
	}

	var out strings.Builder
	var pending []byte
	flush := func() {
		if !utf8.Valid(pending) {
			pending = []byte(strings.Repeat("\ufffd", len(pending)))
		}
		out.Write(pending)
		pending = nil
	}

	for _, piece := range t.decoded(ids) {
		if b, ok := byteOf(piece); ok {
			pending = append(pending, b)
			continue
		}
		flush()
		out.WriteString(strings.ReplaceAll(piece, space, " "))
	}
	flush()

	if t.spaces.strips && !t.keepsSpace {
		return strings.TrimPrefix(out.String(), " ")
	}
	return out.String()
}
