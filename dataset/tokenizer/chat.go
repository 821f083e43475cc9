package tokenizer

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"

	"github.com/ardanlabs/jinja"
)

// maxChatBytes bounds a chat template and its output.
const maxChatBytes = 64 << 10

// frame holds what surrounds a source in a decoder-only model: the chat template of one user
// message with a generation prompt. The template is rendered once, when the tokenizer is opened.
type frame struct {
	// Start ends with the last added token before the source, and End starts with the first one after
	// it. The texts in between are tokenized with the source, because they can merge with it.
	Start, End    []int32
	Before, After string
	Trim          bool // Trim is set if the template strips white space from the message.
}

// tokenText is a token in tokenizer_config.json: a string, or an object with a content field.
type tokenText string

func (t *tokenText) UnmarshalJSON(data []byte) error {
	if data[0] == '{' {
		return json.Unmarshal(data, &struct{ Content *string }{(*string)(t)})
	}
	return json.Unmarshal(data, (*string)(t))
}

// chatTemplate is stored as a string, or as a list of named templates.
type chatTemplate string

func (t *chatTemplate) UnmarshalJSON(data []byte) error {
	var named []struct{ Name, Template string }
	if json.Unmarshal(data, &named) != nil {
		return json.Unmarshal(data, (*string)(t))
	}
	for _, n := range named {
		if n.Name == "default" {
			*t = chatTemplate(n.Template)
			return nil
		}
	}
	if len(named) > 0 {
		return errors.New("no chat_template has the name \"default\"")
	}
	return nil
}

// readChat reads chat_template.jinja, which takes precedence over tokenizer_config.json. Other
// tokenizers must not open it, because a coordinator passes on the files that a parser has opened.
func (c *config) readChat() error {
	if c.files == nil {
		return nil
	}
	data, err := readFile(c.files, chatFile)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	c.Chat = chatTemplate(data)
	return err
}

// setFrame renders the chat template. Without one, a source follows the tokens that the
// post-processor adds, and ends with a newline.
func (t *causal) setFrame(post *postProcessor, cfg *config) (err error) {
	if err := cfg.readChat(); err != nil {
		return err
	}
	if cfg.Chat == "" {
		t.frame = frame{After: "\n"}
		if t.frame.Start, err = post.leadingTokens(t.VocabSize()); err != nil {
			return fmt.Errorf("post_processor: %w", err)
		}
		return nil
	}
	const marker, space = "\ue000Message\ue001", " "
	text, err := renderChat(cfg, space+marker+space)
	if err != nil {
		return fmt.Errorf("chat template: %w", err)
	}
	before, after, found := strings.Cut(text, space+marker+space)
	if t.frame.Trim = !found; !found {
		before, after, found = strings.Cut(text, marker)
	}
	if !found || strings.Count(text, marker) > 1 {
		return errors.New("chat template: the output must contain the user's message once and unchanged")
	}
	last := 0
	for _, token, end := t.raw.next(before, 0); token != nil; _, token, end = t.raw.next(before, end) {
		last = end
	}
	t.frame.Start, t.frame.Before = t.Encode(before[:last]), before[last:]
	t.frame.After, _, _ = t.raw.next(after, 0)
	t.frame.End = t.Encode(after[len(t.frame.After):])
	return nil
}

// renderChat applies the chat template to one user message. The result must not depend on the time,
// so the date is the default of Llama 3's templates. Thinking is off, because targets are
// direct answers.
func renderChat(cfg *config, message string) (text string, err error) {
	defer func() {
		if r := recover(); r != nil {
			err = fmt.Errorf("render: %v", r)
		}
	}()
	if len(cfg.Chat) > maxChatBytes {
		return "", fmt.Errorf("it has %d bytes, want at most %d", len(cfg.Chat), maxChatBytes)
	}
	// Jinja removes one trailing newline.
	template, err := jinja.Compile(strings.TrimSuffix(string(cfg.Chat), "\n"))
	if err != nil {
		return "", err
	}
	noClock := func([]jinja.Value, map[string]jinja.Value) (jinja.Value, error) {
		return jinja.None(), errors.New("results must not depend on the date; write a fixed one in the template")
	}
	text, err = template.RenderValues(map[string]jinja.Value{
		"messages":              jinja.FromGoValue([]any{map[string]any{"role": "user", "content": message}}),
		"add_generation_prompt": jinja.NewBool(true),
		"enable_thinking":       jinja.NewBool(false),
		"bos_token":             jinja.NewString(string(cfg.BOS)),
		"eos_token":             jinja.NewString(string(cfg.EOS)),
		"tools":                 jinja.None(),
		"documents":             jinja.None(),
		"date_string":           jinja.NewString("26 Jul 2024"),
		"strftime_now":          jinja.NewCallable("strftime_now", noClock),
	})
	if err == nil && len(text) > maxChatBytes {
		err = fmt.Errorf("its output has %d bytes, want at most %d", len(text), maxChatBytes)
	}
	return text, err
}

// leadingTokens returns the tokens that p, which may be nil, puts before a text.
func (p *postProcessor) leadingTokens(vocabulary int) (ids []int32, _ error) {
	if p == nil || p.Type == "ByteLevel" {
		return nil, nil
	}
	if p.Type == "Sequence" {
		for _, step := range p.Processors {
			more, err := step.leadingTokens(vocabulary)
			if err != nil {
				return nil, err
			}
			ids = append(more, ids...)
		}
		return ids, nil
	}
	single, _, err := p.templates()
	if err != nil {
		return nil, err
	}
	invalid := func(id int32) bool { return id < 0 || int(id) >= vocabulary }
	if len(single.Parts[1]) > 0 || slices.ContainsFunc(single.Parts[0], invalid) {
		return nil, fmt.Errorf("it adds the ids %v, want only tokens of the vocabulary before the text", single.Parts)
	}
	return single.Parts[0], nil
}

func (t *causal) Digest() [32]byte {
	f := t.frame
	return sha256.Sum256(fmt.Appendf(nil, "%x %d %v %v %+q %+q %t",
		t.digest, t.eos, f.Start, f.End, f.Before, f.After, f.Trim))
}

// encodeFields implements EncodeFields. It never truncates the frame or the text's first token.
func (t *causal) encodeFields(text string, fields []Span, limit int) (ids, removed []int32) {
	f, plain := &t.frame, plainText{t}
	start, end := 0, len(text)
	if f.Trim {
		end = len(strings.TrimRightFunc(text, isPythonSpace))
		start = end - len(strings.TrimLeftFunc(text[:end], isPythonSpace))
	}
	framed := f.Before + text[start:end] + f.After
	ids = plain.Encode(framed)
	if excess := len(f.Start) + len(ids) + len(f.End) - limit; limit > 0 && excess > 0 {
		spans := func(fields ...Span) []Span {
			at := func(i int) int { return len(f.Before) + min(max(i, start), end) - start }
			moved := make([]Span, len(fields))
			for i, s := range fields {
				moved[i] = Span{at(s.Start), at(s.End)}
			}
			return tokenSpans(plain, framed, moved, ids)
		}
		cuts := cutLongest(spans(fields...), excess)
		if cuts == nil {
			all := spans(Span{start, end})[0]
			cuts = []Span{{min(max(all.End-excess, all.Start+1), all.End), all.End}}
		}
		ids, removed = remove(ids, cuts)
	}
	return slices.Concat(f.Start, ids, f.End), removed
}

// EncodeTarget returns the tokens with which a model would generate text, ending with the
// end-of-sequence token. If limit is positive, they are truncated to that length, and the second
// result holds the removed tokens.
func EncodeTarget(t Tokenizer, text string, limit int) (ids, removed []int32) {
	if c, ok := t.(*causal); ok {
		t = plainText{c}
	}
	return EncodeFields(t, text, nil, limit)
}
