package tokenizer

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/dptune/dpt/dataset/internal/ucd"
)

// causal is the BPE of a decoder-only model. A source becomes a user's message in the chat
// template, and a target becomes the reply; see conversation.go.
type causal struct {
	*bpe
	normalize  func(string) string
	digits     bool                  // digits makes each digit a word before wordLength applies.
	wordLength func(text string) int // wordLength matches the pre-tokenizer's pattern.
	wholeWords bool                  // wholeWords skips the merges for a word in the vocabulary.
	// plainRaw and plainNormal are like vocabulary.raw and normal without the special tokens.
	plainRaw, plainNormal *specials
	control               *specials // control finds the special tokens.
	chat                  chat
	splitter              string // See BPE.Splitter.
	spaces                metaspace
	keepsSpace            bool              // See Continuing.
	bos                   int32             // bos is -1 if there is no such token.
	leading               []int32           // leading holds what the post-processor puts before a text.
	named                 map[string]string // named holds the template's variables such as bos_token.
}

// causalJSON is the subset of tokenizer.json that determines the results.
type causalJSON struct {
	AddedTokens  []addedToken `json:"added_tokens"`
	Normalizer   *causalNormalizer
	PreTokenizer preTokenizer `json:"pre_tokenizer"`
	Model        struct {
		bpeModel
		ByteFallback bool `json:"byte_fallback"`
	}
}

type causalNormalizer struct {
	Type             string
	Steps            []causalNormalizer `json:"normalizers"`
	Prepend, Content string
	Pattern          struct{ String string }
}

type preTokenizer struct {
	Type     string
	Steps    []preTokenizer `json:"pretokenizers"`
	Digits   bool           `json:"individual_digits"`
	Pattern  struct{ Regex string }
	Behavior string
	Invert   bool

	PrefixSpace bool  `json:"add_prefix_space"`
	UseRegex    *bool `json:"use_regex"`

	// These fields are used by Metaspace.
	Replacement   string
	PrependScheme string `json:"prepend_scheme"`
	Split         *bool
}

func openCausal(data []byte, post *postProcessor, cfg *config) (Tokenizer, error) {
	var file causalJSON
	if err := json.Unmarshal(data, &file); err != nil {
		return nil, err
	}

	m := file.Model
	if m.Dropout != 0 || m.Prefix+m.Suffix != "" {
		return nil, errors.New("BPE has dropout, a subword prefix or a word suffix, want none")
	}

	t := &causal{bpe: &bpe{recent: new(wordCache)}, normalize: validUTF8, wholeWords: m.IgnoreMerges}
	if err := t.setSteps(file, cfg); err != nil {
		return nil, err
	}

	vocabErr := t.index(m.Vocab, file.AddedTokens, t.normalize, file)
	mergesErr := t.setMerges(m.bpeModel, true)
	if m.ByteFallback {
		mergesErr = cmp.Or(mergesErr, t.setBytePieces())
	}
	if err := cmp.Or(vocabErr, mergesErr); err != nil {
		return nil, err
	}
	if err := cmp.Or(t.setSpecialTokens(cfg), cfg.readChat()); err != nil {
		return nil, err
	}

	if err := t.checkEmbedded(cfg); err != nil {
		return nil, err
	}

	var err error
	t.leading, err = post.leadingTokens(t.VocabSize())
	if err != nil && cfg.Chat == "" { // A template writes these tokens itself.
		return nil, fmt.Errorf("post_processor: %w", err)
	}
	return t, t.setChat(ChatFormat{Template: string(cfg.Chat), Arguments: ChatArguments(false)})
}

// checkEmbedded rejects a named token of the template that Transformers would add to the tokenizer.
func (t *causal) checkEmbedded(cfg *config) error {
	added := map[string]bool{}
	for _, a := range t.added {
		added[a.Content] = true
	}
	for _, name := range slices.Sorted(maps.Keys(cfg.embedded)) {
		if !added[cfg.embedded[name]] {
			return fmt.Errorf("it lacks the added token %.40q, which the chat template uses as %.40s: load the "+
				"tokenizer in Python and save it again", cfg.embedded[name], name)
		}
	}
	return nil
}

// setSteps sets the normalizer and the pre-tokenizer.
func (t *causal) setSteps(file causalJSON, cfg *config) error {
	if file.Model.ByteFallback {
		return t.setMetaspace(file, cfg)
	}

	switch n := file.Normalizer; {
	case n == nil || (n.Type == "Sequence" && len(n.Steps) == 0):
	case n.Type == "NFC":
		t.normalize = func(text string) string { return ucd.V9.NFC(validUTF8(text)) }
	default:
		return fmt.Errorf("the normalizer is %q, want NFC or none", n.Type)
	}
	return t.setPreTokenizer(file.PreTokenizer)
}

// setSpecialTokens finds the tokens that the config names, and those that a text must not add.
func (t *causal) setSpecialTokens(cfg *config) (err error) {
	for _, a := range cfg.tokens {
		if !slices.ContainsFunc(t.added, a.same) {
			return fmt.Errorf("it lacks the added token %q of %s: load the tokenizer in Python and save it again",
				a.Content, configFile)
		}
	}

	t.eos, err = t.find(string(cfg.EOS))
	if err != nil {
		return fmt.Errorf("a decoder-only model needs one of its tokens as eos_token in %s, found %q",
			configFile, cfg.EOS)
	}
	t.pad = t.eos
	t.unk = -1
	t.bos = -1
	if id, err := t.find(string(cfg.BOS)); err == nil {
		t.bos = id
	}

	t.named = map[string]string{"bos_token": string(cfg.BOS), "eos_token": string(cfg.EOS)}
	for name, piece := range map[string]tokenText{
		"pad_token": cfg.Pad, "unk_token": cfg.Unknown,
		"sep_token": cfg.SEP, "cls_token": cfg.CLS, "mask_token": cfg.Mask,
	} {
		if piece != "" {
			t.named[name] = string(piece)
		}
	}

	subset := func(tokens []addedToken, special bool) (*specials, error) {
		unwanted := func(a addedToken) bool { return (a.Special || a.ID == t.eos) != special }
		return newSpecials(slices.DeleteFunc(slices.Clone(tokens), unwanted), isSpace)
	}
	var rawErr, normalErr error
	t.plainRaw, rawErr = subset(t.raw.tokens, false)
	t.plainNormal, normalErr = subset(t.normal.tokens, false)
	t.control, err = subset(t.added, true)
	return cmp.Or(rawErr, normalErr, err)
}

// setPreTokenizer accepts a ByteLevel step that may follow a Digits step or a known Split step.
func (t *causal) setPreTokenizer(p preTokenizer) error {
	steps := []preTokenizer{p}
	if p.Type == "Sequence" && len(p.Steps) > 0 {
		steps = p.Steps
	}
	first, last := steps[0], steps[len(steps)-1]
	useRegex := last.UseRegex == nil || *last.UseRegex
	splitsDigits := first.Type == "Digits" && first.Digits
	switch {
	case last.Type != "ByteLevel" || last.PrefixSpace || len(steps) > 2:
	case useRegex && (len(steps) == 1 || splitsDigits):
		t.wordLength = wordLength
		t.digits = len(steps) == 2
		t.splitter = "gpt2"
		if t.digits {
			t.splitter = "smollm"
		}
		return nil
	case !useRegex && first.Type == "Split" && first.Behavior == "Isolated" && !first.Invert:
		for _, known := range []struct {
			name, number string
			digits       int
		}{{"qwen", `\p{N}`, 1}, {"llama3", `\p{N}{1,3}`, 3}} {
			if first.Pattern.Regex == fmt.Sprintf(splitPattern, known.number) {
				t.wordLength = func(text string) int { return splitLength(text, known.digits) }
				t.splitter = known.name
				return nil
			}
		}
	}

	return errors.New("this form of BPE is not supported, want the byte-level pre_tokenizer of GPT-2, SmolLM, " +
		"Llama 3 or Qwen")
}

func (t *causal) Encode(text string) []int32 { return t.encodeWith(t.raw, t.normal, text, true) }

// plainText is a causal tokenizer that encodes the names of special tokens as ordinary text.
type plainText struct {
	*causal
	startsInput bool
}

func (t plainText) Encode(text string) []int32 {
	return t.encodeWith(t.plainRaw, t.plainNormal, text, t.startsInput)
}

// encodeWith extracts the added tokens that match before and after normalization.
func (t *causal) encodeWith(raw, normal *specials, text string, startsInput bool) []int32 {
	appendText := t.appendWords
	if t.splitter == SentencePieceBPE {
		appendText = func(ids []int32, text string) []int32 {
			return t.appendSentence(ids, text, startsInput && len(ids) == 0)
		}
	}
	return raw.split([]int32{}, text, func(ids []int32, text string) []int32 {
		return normal.split(ids, t.normalize(text), appendText)
	})
}

func (t *causal) appendWords(ids []int32, text string) []int32 {
	for text != "" {
		part := text
		if t.digits {
			if i := indexNumber(text); i >= 0 {
				_, size := utf8.DecodeRuneInString(text)
				part = text[:cmp.Or(i, size)]
			}
		}

		text = text[len(part):]
		for part != "" {
			n := t.wordLength(part)
			if id, ok := t.wholeWord(part[:n]); ok {
				ids = append(ids, id)
			} else {
				ids = t.appendWord(ids, part[:n])
			}
			part = part[n:]
		}
	}
	return ids
}

// wholeWord returns the ID of a word to which the merges do not apply.
func (t *causal) wholeWord(word string) (id int32, ok bool) {
	if !t.wholeWords {
		return 0, false
	}
	piece := make([]byte, 0, 64)
	for i := range len(word) {
		piece = utf8.AppendRune(piece, byteRunes[word[i]])
	}
	id, ok = t.ids[string(piece)]
	return id, ok && !t.silent[id]
}

// DecoderOnly reports whether t belongs to a decoder-only model.
func DecoderOnly(t Tokenizer) bool {
	_, ok := t.(*causal)
	return ok
}

// ByteLevelDecoder reports whether t is the byte-level BPE of a decoder-only model.
func ByteLevelDecoder(t Tokenizer) bool {
	c, ok := t.(*causal)
	return ok && c.splitter != SentencePieceBPE
}

// SentencePieceBPE is the BPE.Splitter of Llama 2, which does not split a text into words.
const SentencePieceBPE = "sentencepiece"

// BPE describes the tokenizer of a decoder-only model for other programs.
type BPE struct {
	Pieces       []string       // Pieces is indexed by ID.
	Added        map[int32]bool // Added holds the added tokens, and whether they are special.
	Merges       []string       // Merges holds two pieces separated by a space, in order of priority.
	Splitter     string         // Splitter is "gpt2", "smollm", "llama3", "qwen" or SentencePieceBPE.
	WholeWords   bool           // WholeWords is ignore_merges.
	BOS          int32          // BOS is -1 if there is no such token.
	AddBOS       bool           // AddBOS is set if BOS starts both a plain text and a conversation.
	ChatTemplate string         // See StandaloneTemplate.

	// AddSpace is set if a SentencePiece BPE puts a space before each text between added tokens.
	AddSpace bool
	// PromptPrefix is the space that it puts only before a prompt, if any. ChatTemplate includes
	// it.
	PromptPrefix string
}

// DescribeBPE returns the description of t, if it belongs to a decoder-only model.
func DescribeBPE(t Tokenizer) (BPE, bool) {
	c, ok := t.(*causal)
	if !ok {
		return BPE{}, false
	}

	addBOS, prefix := c.promptStart(probe)
	out := BPE{
		Pieces: slices.Clone(c.pieces), Added: maps.Clone(c.silent), Splitter: c.splitter, WholeWords: c.wholeWords,
		BOS: c.bos, AddBOS: addBOS, ChatTemplate: StandaloneTemplate(t), PromptPrefix: prefix,
		AddSpace: c.spaces.prepend == prependAlways || c.spaces.prepend == prependExtra,
	}

	if prefix != "" {
		out.ChatTemplate = "{{ ' ' }}{# The tokenizer adds this space. #}\n" + out.ChatTemplate
	}

	byRank := func(a, b [2]int32) int { return cmp.Compare(c.merges[a].rank, c.merges[b].rank) }
	for _, pair := range slices.SortedFunc(maps.Keys(c.merges), byRank) {
		out.Merges = append(out.Merges, c.pieces[pair[0]]+" "+c.pieces[pair[1]])
	}

	return out, true
}

// promptStart returns the values of BPE.AddBOS and BPE.PromptPrefix that suit a conversation.
func (t *causal) promptStart(c Conversation) (addBOS bool, prefix string) {
	prompt, _, _ := EncodePrompt(t, c, 0)
	if len(prompt) == 0 { // The template needs another conversation.
		return false, ""
	}

	text, _ := PromptText(t, c)
	_, isAdded := t.silent[prompt[0]]
	if t.spaces.prepend == prependFirst && !isAdded && !strings.HasPrefix(text, " ") {
		prefix = " "
	}
	return slices.Equal(t.leading, []int32{t.bos}) && prompt[0] == t.bos, prefix
}

// GGUFChangesStart reports whether llama.cpp and Ollama start the prompt of a conversation with
// other tokens than t. They apply BPE.AddBOS and BPE.PromptPrefix to all conversations alike.
func GGUFChangesStart(t Tokenizer, c Conversation) bool {
	decoder, prompt, err := renderPrompt(t, c)
	if err != nil {
		return false
	}

	addsBOS, prefix := decoder.promptStart(probe)
	wantsBOS, wantedPrefix := decoder.promptStart(c)
	doublesSpace := decoder.spaces.prepend == prependAlways && strings.HasPrefix(prompt.String, " ")
	return (addsBOS && !wantsBOS) || prefix != wantedPrefix || doublesSpace
}

// Drops reports whether t skips part of a text without an unknown token. Like the tokenizers
// library, a byte-level BPE skips the bytes that its vocabulary lacks.
func Drops(t Tokenizer, text string) bool {
	c, ok := t.(*causal)
	return ok && slices.ContainsFunc([]byte(text), func(b byte) bool { return c.bytes[b] < 0 })
}
