package dataset

import (
	"bytes"
	"encoding/json"
	"errors"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/dataset/tokenizer"
)

// withMessages makes the field of a conversation both the source and the answer.
func (d TaskConfig) withMessages() (TaskConfig, error) {
	if d.Messages == "" {
		return d, nil
	}

	source := "{" + d.Messages + "}"
	hasOtherSource := d.Source != "" && d.Source != source
	hasOtherAnswer := d.Answer != "" && d.Answer != d.Messages
	if hasOtherSource || hasOtherAnswer || len(d.Labels) > 0 || len(d.Templates) > 0 || d.Rules != "" {
		return d, errors.New("messages cannot be combined with source, answer, labels, rules or templates")
	}

	d.Source = source
	d.Answer = d.Messages
	return d, nil
}

// Conversational reports whether the task's rows are conversations.
func (t Task) Conversational() bool { return t.spec != nil && t.spec.Messages != "" }

// Conversation returns the unlabeled example that asks for a reply to the messages.
func Conversation(messages []tokenizer.Message) Example {
	lines := make([]string, len(messages))
	for i, m := range messages {
		lines[i] = m.Role + ": " + m.Content
	}
	return Example{Source: strings.Join(lines, "\n"), Messages: messages, Label: -1}
}

var listOfObjects = regexp.MustCompile(`^\[\s*\{`)

// parseConversation adds the example for a row of a conversational task. During inference, a text
// may stand for one message of the user.
func parseConversation(b *builder, o rows.Object) {
	field := b.spec.Messages
	var text string
	raw, _ := o.Find(field)
	isText := b.inference && json.Unmarshal(raw, &text) == nil
	if isText && text != "" && !listOfObjects.MatchString(text) {
		b.eval = append(b.eval, Conversation([]tokenizer.Message{{Role: tokenizer.User, Content: text}}))
		return
	}

	history, reply := readConversation(o, field)
	if reply == "" && !b.inference && b.split != splitTest {
		o.Fail("field %q does not end with a message of the assistant; add the reply, or remove the last message",
			field)
	}

	b.checkLabel(o, field, reply != "", "a reply")
	if !o.OK() {
		return
	}

	e := Conversation(history)
	e.ID = b.id(b.rowID(o))
	e.Location = b.location()

	if reply != "" {
		e.Answers = []string{reply}
		e.Target = reply
		b.train = append(b.train, e)
	}
	b.eval = append(b.eval, e)
}

// readConversation returns the messages in a field up to the user's last, and the assistant's reply
// to it, if any. The list may be JSON in a string, as in a CSV file.
func readConversation(o rows.Object, field string) (history []tokenizer.Message, reply string) {
	raw, ok := o.Find(field)
	if !ok {
		o.Fail("field %q is %w, want a list of messages; the row has %s", field, ErrMissing, o.FieldNames())
		return nil, ""
	}
	if text, _ := rows.PlainText(raw); strings.HasPrefix(text, "[") && json.Valid([]byte(text)) {
		raw = []byte(text)
	}

	o.Fields = map[string]json.RawMessage{field: raw}
	for _, item := range o.Objects(field) {
		if !item.Has("role") && item.Has("from") {
			o.Fail("field %q is in the ShareGPT format; rename from and value to role and content", field)
		}

		role, ok := tokenizer.ParseRole(item.Text("role"))
		m := tokenizer.Message{Role: role, Content: readContent(item)}
		if !ok {
			o.Fail("field %q is %s, want system, user or assistant", item.Path("role"), rows.Clip(m.Role))
		}
		if m.Role == tokenizer.Assistant && m.Content == "" {
			o.Fail("field %q is empty; write the reply, or remove the row", item.Path("content"))
		}

		for _, key := range slices.Sorted(maps.Keys(item.Fields)) {
			if key != "role" && key != "content" && item.Has(key) {
				o.Fail("field %q is not supported; keep only role and content", item.Path(key))
			}
		}
		history = append(history, m)
	}

	if n := len(history); n > 0 && history[n-1].Role == tokenizer.Assistant {
		reply = history[n-1].Content
		history = history[:n-1]
	}
	if n := len(history); n == 0 || history[n-1].Role != tokenizer.User {
		o.Fail("field %q must end with a message of the user and the assistant's reply", field)
	}

	return history, reply
}

// readContent returns the text of a message, which may be a list of parts.
func readContent(message rows.Object) string {
	raw, _ := message.Find("content")
	if !bytes.HasPrefix(raw, []byte("[")) {
		return message.Text("content")
	}
	var text tokenizer.Content
	if json.Unmarshal(raw, &text) != nil {
		message.Fail(`field %q has a part that is not text; keep only those like {"type": "text", "text": "..."}`,
			message.Path("content"))
	}
	return string(text)
}
