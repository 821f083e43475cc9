package tokenizer

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"sort"
	"strings"
)

// These are the roles of messages.
const (
	System    = "system"
	User      = "user"
	Assistant = "assistant"
)

// Roles returns the valid values of Message.Role.
func Roles() []string { return []string{System, User, Assistant} }

// Message is one turn of a conversation.
type Message struct{ Role, Content string }

// ParseRole returns the role with the given name in OpenAI's message format.
func ParseRole(name string) (role string, ok bool) {
	if name == "developer" { // This is the newer name for it.
		return System, true
	}
	return name, slices.Contains(Roles(), name)
}

// Content is the text of a message, which JSON may split into a list of text parts.
type Content string

// UnmarshalJSON implements json.Unmarshaler.
func (c *Content) UnmarshalJSON(data []byte) error {
	var parts []struct{ Type, Text string }
	if json.Unmarshal(data, &parts) != nil {
		return json.Unmarshal(data, (*string)(c))
	}

	var texts []string
	for _, part := range parts {
		if part.Type != "text" {
			return errors.New("a message part is not text")
		}
		texts = append(texts, part.Text)
	}

	*c = Content(strings.Join(texts, "\n"))
	return nil
}

// CheckConversation returns an error unless t's chat template can encode the messages. The last
// must be the user's, or else the assistant's reply to it.
func CheckConversation(t Tokenizer, messages []Message) error {
	c, ok := t.(*causal)
	if !ok {
		return errors.New("conversations need a decoder-only model, such as HuggingFaceTB/SmolLM2-135M-Instruct")
	}

	messages, reply := cutReply(messages)
	if len(messages) == 0 || messages[len(messages)-1].Role != User {
		return errors.New("the message to reply to must have the role user")
	}

	if len(messages) == 1 {
		return nil
	}

	for i := range len(messages) + 1 {
		b := boundaryAt(messages, i)
		s, ok := c.chat.separators[b]
		switch {
		case c.chat.source == "":
			return errors.New("the model has no chat template; use its instruction-tuned variant")
		case !ok || c.chat.single || (i > 0 && len(s.IDs) == 0):
			return fmt.Errorf("the model's chat template does not support the role %s after %s; change the order "+
				"of the messages, or use another model", cmp.Or(b.to, Assistant), cmp.Or(b.from, "no message"))
		case reply != nil && b.from == Assistant && (s.After != "" || s.IDs[0] != c.eos):
			return fmt.Errorf("the model's chat template does not end a reply with the eos_token %q; use its "+
				"instruction-tuned variant, or change eos_token in %s", c.pieces[c.eos], configFile)
		}
	}

	return nil
}

// cutReply separates the last message if it is the assistant's.
func cutReply(messages []Message) (history []Message, reply *Message) {
	if n := len(messages); n > 0 && messages[n-1].Role == Assistant {
		return messages[:n-1], &messages[n-1]
	}
	return messages, nil
}

// Conversation is an encoded list of messages.
type Conversation struct {
	IDs []int32
	// Replies holds the range in IDs of each of the assistant's messages with its end-of-turn token.
	Replies []Span
	Removed []int32 // Removed holds the tokens of the text that truncation removed.
}

// EncodeConversation returns the tokens of Transformers' apply_chat_template for messages that pass
// [CheckConversation]. They end with the generation prompt or, if the last message is the
// assistant's, with the end-of-sequence token. The names of special tokens are encoded as text.
//
// maxReply limits such a last message, and maxHistory everything before it; 0 means no limit.
// Truncation never shortens the template. It removes the oldest exchanges, but neither a leading
// system message nor the user's last message, and then the ends of the longest messages.
func EncodeConversation(t Tokenizer, messages []Message, maxHistory, maxReply int) Conversation {
	c := t.(*causal)
	history, reply := cutReply(messages)
	out, contents := c.encodeMessages(history)
	if maxHistory > 0 && len(out.IDs) > maxHistory {
		out = c.truncate(history, contents, out.IDs, maxHistory)
	}

	if reply == nil {
		return out
	}

	// The reply can merge with the end of the generation prompt.
	before := c.chat.separators[boundaryAt(history, len(history))].Before
	ids, content := c.encodeContent(before, *reply, "")
	start := len(out.IDs) - len(plainText{c}.Encode(before))

	if maxReply > 0 && content.End-content.Start >= maxReply {
		end := content.Start + maxReply - 1
		out.Removed = append(out.Removed, ids[end:]...)
		ids = ids[:end]
	}

	out.IDs = append(out.IDs[:start], ids...)
	out.IDs = append(out.IDs, c.eos)
	out.Replies = append(out.Replies, Span{start + content.Start, len(out.IDs)})
	return out
}

// encodeMessages encodes messages with a generation prompt, and returns the range of each content.
func (t *causal) encodeMessages(messages []Message) (out Conversation, contents []Span) {
	previous := t.chat.separators[boundaryAt(messages, 0)]
	out.IDs = slices.Clone(previous.IDs)
	for i, m := range messages {
		next := t.chat.separators[boundaryAt(messages, i+1)]
		ids, content := t.encodeContent(previous.Before, m, next.After)
		contents = append(contents, Span{len(out.IDs) + content.Start, len(out.IDs) + content.End})
		out.IDs = append(out.IDs, ids...)
		if m.Role == Assistant {
			out.Replies = append(out.Replies, Span{contents[i].Start, len(out.IDs) + 1})
		}
		out.IDs = append(out.IDs, next.IDs...)
		previous = next
	}

	out.IDs = append(out.IDs, plainText{t}.Encode(previous.Before)...)
	return out, contents
}

// encodeContent encodes a message between two texts of the template, and returns the range of the
// tokens that are the message's. A token that also covers the end of before belongs to it.
func (t *causal) encodeContent(before string, m Message, after string) ([]int32, Span) {
	plain := plainText{t}
	kept := t.chat.kept(m)
	text := before + m.Content[kept.Start:kept.End]
	ids := plain.Encode(text + after)
	content := Span{commonPrefix(ids, plain.Encode(before)), len(ids)}
	if after != "" {
		content.End = max(content.Start, commonPrefix(ids, plain.Encode(text)))
	}
	return ids, content
}

func commonPrefix(a, b []int32) (n int) {
	for n < min(len(a), len(b)) && a[n] == b[n] {
		n++
	}
	return n
}

// truncate shortens a conversation whose tokens ids exceed the limit.
func (t *causal) truncate(messages []Message, contents []Span, ids []int32, limit int) Conversation {
	first := 0
	if messages[0].Role == System {
		first = 1
	}

	var starts []int // These are the messages at which the shortened conversation may resume.
	for i, m := range messages {
		if m.Role == User {
			starts = append(starts, i)
		}
	}

	encodeFrom := func(k int) (Conversation, []Span) {
		return t.encodeMessages(slices.Concat(messages[:first], messages[starts[k]:]))
	}

	k := sort.Search(len(starts)-1, func(k int) bool {
		out, _ := encodeFrom(k)
		return len(out.IDs) <= limit
	})
	out, spans := encodeFrom(k)
	_, out.Removed = remove(ids, contents[first:starts[k]])

	if excess := len(out.IDs) - limit; excess > 0 { // No reply is left, so out.Replies is empty.
		spare := 0
		for _, s := range spans {
			spare += max(0, s.End-s.Start-1)
		}
		kept, removed := remove(out.IDs, cutLongest(spans, min(excess, spare)))
		out.IDs = kept
		out.Removed = append(out.Removed, removed...)
	}

	return out
}
