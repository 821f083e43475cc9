package tokenizer

import (
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"errors"
	"slices"
	"strings"
)

// These are the roles of messages.
const (
	System    = "system"
	User      = "user"
	Assistant = "assistant"
	Tool      = "tool"
)

// Roles returns the valid values of Message.Role.
func Roles() []string { return []string{System, User, Assistant, Tool} }

// Message is one turn of a conversation. Only Role is required.
type Message struct {
	Role    string
	Content string `json:",omitempty"`

	Name       string `json:",omitempty"` // Name identifies the speaker or the tool.
	Reasoning  string `json:",omitempty"` // Reasoning precedes the content of a reply.
	ToolCallID string `json:",omitempty"` // ToolCallID names the call that a tool's message answers.
	// ToolCalls is a JSON list in the format of Transformers, whose arguments are objects.
	ToolCalls string `json:",omitempty"`
	Unlearned bool   `json:",omitempty"` // Unlearned excludes an earlier reply from the loss.
}

const thinkEnd = "</think>"

// Thought returns the reasoning of a reply, from its own field or from a block in its content.
func (m Message) Thought() string {
	block, _, found := strings.Cut(m.Content, thinkEnd)
	if m.Reasoning != "" || !found {
		return strings.TrimSpace(m.Reasoning)
	}
	return strings.TrimSpace(strings.TrimPrefix(strings.TrimSpace(block), "<think>"))
}

// Conversation holds the messages that a model replies to.
type Conversation struct {
	Messages []Message
	Tools    string // Tools is a JSON list of the schemas of the available functions, or empty.
	// Fields holds the byte ranges in the first message that truncation shortens first; see
	// [EncodeFields].
	Fields []Span
}

// with returns c followed by another message.
func (c Conversation) with(m Message) Conversation {
	c.Messages = append(slices.Clip(c.Messages), m)
	return c
}

// ParseRole returns the role with the given name in OpenAI's message format.
func ParseRole(name string) (role string, ok bool) {
	if name == "developer" { // This is the newer name for it.
		return System, true
	}
	return name, slices.Contains(Roles(), name)
}

// ErrPart reports a part of a message that holds no text, such as an image.
var ErrPart = errors.New(`a message part is not text, want {"type": "text", "text": "..."}`)

// Content is the text of a message, which JSON may split into a list of text parts.
type Content string

// UnmarshalJSONFrom implements [jsonv2.UnmarshalerFrom], whose errors name the field.
func (c *Content) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	if d.PeekKind() != '[' {
		return jsonv2.UnmarshalDecode(d, (*string)(c))
	}

	var parts []struct {
		Type string
		Text *string
	}
	if err := jsonv2.UnmarshalDecode(d, &parts, jsonv2.RejectUnknownMembers(false)); err != nil {
		return err
	}

	var texts []string
	for _, part := range parts {
		if part.Type != "text" || part.Text == nil {
			return ErrPart
		}
		texts = append(texts, *part.Text)
	}

	*c = Content(strings.Join(texts, "\n"))
	return nil
}
