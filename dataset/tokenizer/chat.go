package tokenizer

import (
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
)

// chat is a chat template reduced to the text that it puts around messages. The template runs only
// when the tokenizer is opened, on placeholders, so it never sees the text of a user.
type chat struct {
	source     string // source is empty if the model has no template.
	separators map[boundary]separator
	trims      map[string]bool // trims holds the roles whose messages lose their outer white space.
	single     bool            // single is set if the separators hold only for one message.
}

// boundary holds the roles of two consecutive messages. from is empty before the first message, and
// to is empty after the last, where the generation prompt follows.
type boundary struct{ from, to string }

// firstSystem is the role in boundary.from of a system message that opens the conversation.
const firstSystem = "the first system message"

// boundaryAt returns the boundary before message i.
func boundaryAt(messages []Message, i int) (b boundary) {
	if i > 0 {
		b.from = messages[i-1].Role
		if i == 1 && b.from == System {
			b.from = firstSystem
		}
	}
	if i < len(messages) {
		b.to = messages[i].Role
	}
	return b
}

// separator is the template's text at a boundary. IDs holds it from its first added token to its
// last. The texts outside of them are tokenized with the messages, because they can merge with
// them.
type separator struct {
	After  string // After follows the previous message.
	IDs    []int32
	Before string // Before precedes the next message.
}

// kept returns the part of a message that the template keeps.
func (c *chat) kept(m Message) Span {
	if !c.trims[m.Role] {
		return Span{0, len(m.Content)}
	}
	end := len(strings.TrimRightFunc(m.Content, isPythonSpace))
	start := end - len(strings.TrimLeftFunc(m.Content[:end], isPythonSpace))
	return Span{start, end}
}

// tokenText is a token in tokenizer_config.json: a string, or an object with a content field.
type tokenText string

func (t *tokenText) UnmarshalJSON(data []byte) error {
	if data[0] == '{' {
		object := struct{ Content *string }{(*string)(t)}
		return json.Unmarshal(data, &object)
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

// chatProbes returns the conversations from which setChat learns a template: all of up to four
// messages that end with the user's, and a longer one. The first has only one message.
func chatProbes() (all [][]Message) {
	sequences := [][]string{{User}}
	for i := 0; len(sequences[i]) < 4; i++ {
		for _, role := range Roles() {
			sequences = append(sequences, append([]string{role}, sequences[i]...))
		}
	}

	sequences = append(sequences, []string{System, User, Assistant, User, Assistant, User, Assistant, User})
	for _, roles := range sequences {
		var messages []Message
		for i, role := range roles {
			messages = append(messages, Message{role, fmt.Sprintf(" \ue000Message %d\ue001 ", i)})
		}
		all = append(all, messages)
	}

	return all
}

// setChat learns the chat template. Without one, a source follows the tokens that the
// post-processor adds, and ends with a newline.
func (t *causal) setChat(post *postProcessor, cfg *config) error {
	if err := cfg.readChat(); err != nil {
		return err
	}

	t.chat = chat{source: string(cfg.Chat), separators: map[boundary]separator{}, trims: map[string]bool{}}
	if cfg.Chat == "" {
		start, err := post.leadingTokens(t.VocabSize())
		if err != nil {
			return fmt.Errorf("post_processor: %w", err)
		}
		t.chat.separators = map[boundary]separator{{to: User}: {IDs: start}, {from: User}: {After: "\n"}}
		return nil
	}

	conversations := chatProbes()
	request := renderRequest{t.chat.source, string(cfg.BOS), string(cfg.EOS), conversations}
	results, err := request.run()
	if err != nil {
		return fmt.Errorf("chat template: %w", err)
	}

	texts := map[boundary]string{}
	varies := map[boundary]bool{}
	for i, messages := range conversations {
		between, err := t.chat.split(results[i], messages)
		if err != nil && i == 0 {
			return fmt.Errorf("chat template: %w", err)
		}

		for k, text := range between {
			b := boundaryAt(messages, k)
			if known, ok := texts[b]; !ok {
				texts[b] = text
			} else if known != text {
				varies[b] = true
			}
		}
	}

	for b, text := range texts {
		// The first probe defines the separators of a single message, which always works.
		if (b.from == "" && b.to == User) || b.to == "" {
			t.chat.single = t.chat.single || varies[b]
		} else if varies[b] {
			continue
		}
		t.chat.separators[b] = t.separator(text, b.from == "")
	}

	return nil
}

// split returns the texts around the messages in a template's output.
func (c *chat) split(r rendered, messages []Message) (between []string, _ error) {
	if r.Error != "" {
		return nil, errors.New(r.Error)
	}

	rest := r.Text
	for _, m := range messages {
		marker := strings.TrimSpace(m.Content)
		if _, known := c.trims[m.Role]; !known && strings.Contains(rest, marker) {
			c.trims[m.Role] = !strings.Contains(rest, m.Content)
		}
		kept := c.kept(m)
		before, after, found := strings.Cut(rest, m.Content[kept.Start:kept.End])
		if !found || strings.Count(r.Text, marker) > 1 {
			return nil, errors.New("the output must contain the user's message once and unchanged")
		}
		between = append(between, before)
		rest = after
	}

	return append(between, rest), nil
}

// separator tokenizes a text of the template. No message precedes it if first is set.
func (t *causal) separator(text string, first bool) (s separator) {
	if !first {
		s.After, _, _ = t.raw.next(text, 0)
		text = text[len(s.After):]
	}
	last := 0 // last is the end of the last added token.
	for {
		_, token, end := t.raw.next(text, last)
		if token == nil {
			break
		}
		last = end
	}
	s.IDs = t.Encode(text[:last])
	s.Before = text[last:]
	return s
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
	c := t.chat
	return sha256.Sum256(fmt.Appendf(nil, "%x %d %#v %v %t", t.digest, t.eos, c.separators, c.trims, c.single))
}

// encodeFields implements EncodeFields. It never truncates the template or the text's first token.
func (t *causal) encodeFields(text string, fields []Span, limit int) (ids, removed []int32) {
	head := t.chat.separators[boundary{to: User}]
	tail := t.chat.separators[boundary{from: User}]
	plain := plainText{t}
	kept := t.chat.kept(Message{User, text})
	start := kept.Start
	end := kept.End
	prompt := slices.Concat(tail.IDs, plain.Encode(tail.Before))
	framed := head.Before + text[start:end] + tail.After
	ids = plain.Encode(framed)

	excess := len(head.IDs) + len(ids) + len(prompt) - limit
	if limit > 0 && excess > 0 {
		framedOffset := func(i int) int {
			clamped := min(max(i, start), end)
			return len(head.Before) + clamped - start
		}
		spans := func(fields ...Span) []Span {
			moved := make([]Span, len(fields))
			for i, s := range fields {
				moved[i] = Span{framedOffset(s.Start), framedOffset(s.End)}
			}
			return tokenSpans(plain, framed, moved, ids)
		}

		cuts := cutLongest(spans(fields...), excess)
		if cuts == nil {
			all := spans(Span{start, end})[0]
			cutStart := max(all.End-excess, all.Start+1)
			cuts = []Span{{min(cutStart, all.End), all.End}}
		}
		ids, removed = remove(ids, cuts)
	}

	return slices.Concat(head.IDs, ids, prompt), removed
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
