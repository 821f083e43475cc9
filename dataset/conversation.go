package dataset

import (
	"cmp"
	"encoding/json"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/dptune/dpt/dataset/internal/rows"
	"github.com/dptune/dpt/dataset/tokenizer"
)

// withMessages makes the fields of a conversation the source and the answer.
func (d TaskConfig) withMessages() (TaskConfig, error) {
	if d.Messages == "" && d.Completion != "" {
		return d, errors.New("completion needs messages, the field that holds the prompt")
	}
	if d.Messages == "" {
		return d, nil
	}

	source := "{" + d.Messages + "}"
	answer := cmp.Or(d.Completion, d.Messages)
	hasOtherSource := d.Source != "" && d.Source != source
	hasOtherAnswer := d.Answer != "" && d.Answer != answer
	if hasOtherSource || hasOtherAnswer || len(d.Labels) > 0 || len(d.Templates) > 0 || d.Rules != "" {
		return d, errors.New("messages cannot be combined with source, answer, labels, rules or templates")
	}

	d.Source = source
	d.Answer = answer
	return d, nil
}

// Conversational reports whether the task's rows are conversations.
func (t Task) Conversational() bool { return t.spec != nil && t.spec.Messages != "" }

// These fields of a row belong to its conversation.
const (
	toolsField   = "tools"
	systemField  = "system"
	inputField   = "input"   // In the Alpaca format, this continues a prompt that is a text.
	contextField = "context" // This is the name of inputField in the Dolly format.
	historyField = "history" // In the Alpaca format, this holds earlier pairs of a prompt and a reply.
)

// unsupportedFields would change a conversation in the tools that define them.
var unsupportedFields = []string{
	"functions", "chat_template_kwargs", "documents", "system_prompt",
	"image", "images", "video", "videos", "audio", "audios",
}

// preferenceFields mark a reply as undesirable if they are false, or a number that is not positive.
var preferenceFields = []string{"label", "kto_tag"}

// OptionalFields returns the fields that affect an example if a row has them, besides those of
// [Task.Fields].
func (d TaskConfig) OptionalFields() []string {
	if d.Messages == "" {
		return nil
	}
	fields := slices.Concat([]string{toolsField, systemField}, unsupportedFields, preferenceFields)
	if d.Completion != "" {
		fields = append(fields, contextField, inputField, historyField)
	}
	return slices.DeleteFunc(fields, func(name string) bool {
		return rows.SameName(name, d.Messages) || rows.SameName(name, d.Completion)
	})
}

// AppendedFields returns the optional fields whose texts follow that of a prompt's last message, as
// Alpaca's input follows its instruction.
func (d TaskConfig) AppendedFields() []string {
	optional := d.OptionalFields()
	return slices.DeleteFunc([]string{contextField, inputField}, func(name string) bool {
		return !slices.Contains(optional, name)
	})
}

// ConversationColumns recognizes the columns of OpenAI's, ShareGPT's, TRL's, Alpaca's and Dolly's
// formats. It returns TaskConfig.Messages and TaskConfig.Completion, which are empty for other
// columns.
func ConversationColumns(columns []string) (messages, completion string) {
	has := func(field string) bool { return isOneOf(field, columns) }
	for _, format := range conversationFormats {
		if has(format[0]) && (format[1] == "" || has(format[1])) {
			return format[0], format[1]
		}
	}
	return "", ""
}

// conversationFormats holds the results of ConversationColumns.
var conversationFormats = [][2]string{
	{"messages"}, {"prompt", "completion"}, {"conversations"}, {"instruction", "output"}, {"instruction", "response"},
}

// Conversation returns the unlabeled example that asks for a reply to the messages. tools is a JSON
// list of function schemas, or empty.
func Conversation(messages []tokenizer.Message, tools string) Example {
	var lines []string
	if tools != "" {
		lines = append(lines, "tools: "+tools)
	}
	for _, m := range messages {
		speaker := strings.Join(strings.Fields(m.Role+" "+m.Name+" "+m.ToolCallID), " ")
		if m.Unlearned {
			speaker += " (weight 0)"
		}
		lines = append(lines, speaker+": "+transcript(m))
	}
	return Example{Source: strings.Join(lines, "\n"), Messages: messages, Tools: tools, Label: -1}
}

// transcript returns the text of a message without a template's markup.
func transcript(m tokenizer.Message) string {
	parts := []string{m.Reasoning, m.Content}
	var calls []toolCall
	_ = json.Unmarshal([]byte(m.ToolCalls), &calls) // It is empty or a valid list.
	for _, call := range calls {
		parts = append(parts, compactJSON(call.Function))
	}
	return strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), "\n")
}

// Exchange returns an example as a decoder-only model sees it. reply is nil if it has no target.
func (e Example) Exchange() (c tokenizer.Conversation, reply *tokenizer.Message) {
	c = tokenizer.Conversation{Messages: e.Messages, Tools: e.Tools}
	if e.Messages == nil {
		c.Messages = []tokenizer.Message{{Role: tokenizer.User, Content: e.Source}}
		c.Fields = e.Fields
	}
	if e.Reply == nil && (e.Target != "" || e.Answers != nil) {
		return c, &tokenizer.Message{Role: tokenizer.Assistant, Content: e.Target}
	}
	return c, e.Reply
}

// parseConversation adds the example for a row of a conversational task.
func parseConversation(b *builder, o rows.Object) {
	e := b.spec.readConversation(o, b.inference)
	if e.Answers == nil && !b.inference && b.split != splitTest {
		o.Fail("field %q does not end with a message of the assistant; add the reply, or remove the last message",
			b.spec.Answer)
	}

	b.checkLabel(o, b.spec.Answer, e.Answers != nil, "a reply")
	if !o.OK() || !checkTargetSize(o, b.spec.Answer, e.Target) {
		return
	}

	e.ID = b.uniqueID(o)
	e.Location = b.location()
	if e.Answers != nil {
		b.train = append(b.train, e)
	}
	b.eval = append(b.eval, e)
}

// readConversation returns the example for the last reply in a row, which need not have one. During
// inference, a text may stand for one message of the user.
func (d TaskConfig) readConversation(o rows.Object, inference bool) Example {
	d.rejectUnsupported(o)
	messages := d.readPrompt(o, inference)
	if raw, ok := o.Find(d.Completion); ok && d.Completion != "" && string(raw) != "null" {
		messages = d.appendCompletion(o, messages)
	}

	if system := d.optionalText(o, systemField); system != "" && len(messages) > 0 {
		first := tokenizer.Message{Role: tokenizer.System, Content: system}
		if messages[0].Role != tokenizer.System {
			messages = slices.Insert(messages, 0, first)
		} else if messages[0] != first {
			o.Fail("field %q differs from the first message of %q; keep only one of them", systemField, d.Messages)
		}
	}

	history, reply := cutReply(o, d.Answer, messages, inference)
	e := Conversation(history, d.readTools(o))
	if reply != nil {
		e.Target = transcript(*reply)
		e.Answers = []string{e.Target}
		if *reply != (tokenizer.Message{Role: tokenizer.Assistant, Content: e.Target}) {
			e.Reply = reply
		}
	}
	return e
}

// appendCompletion adds the task's Completion field to the messages of its prompt.
func (d TaskConfig) appendCompletion(o rows.Object, messages []tokenizer.Message) []tokenizer.Message {
	raw, _ := o.Find(d.Completion)
	switch {
	case holdsMessages(o, d.Messages): // As in TRL, only the completion has a loss.
		for i, m := range messages {
			messages[i].Unlearned = m.Role == tokenizer.Assistant
		}
	case raw[0] == '"': // The reply to a text is a text, even if it is JSON.
		return append(messages, tokenizer.Message{Role: tokenizer.Assistant, Content: o.Plain(d.Completion)})
	}
	return append(messages, readMessages(o, d.Completion, tokenizer.Assistant)...)
}

// cutReply separates the last reply, if the messages end with one. For training, it discards the
// turns after the last reply that has a weight, because they have no effect on the loss.
func cutReply(
	o rows.Object, field string, messages []tokenizer.Message, inference bool,
) (history []tokenizer.Message, reply *tokenizer.Message) {
	last := len(messages) - 1
	if last >= 0 && messages[last].Role == tokenizer.Assistant {
		for !inference && last >= 0 && (messages[last].Role != tokenizer.Assistant || messages[last].Unlearned) {
			last--
		}
		if last < 0 {
			o.Fail("every reply in field %q has the weight 0; give one the weight 1, or remove the row", field)
			return nil, nil
		}
		messages, reply = messages[:last], &messages[last]
	}

	if n := len(messages); n == 0 || (messages[n-1].Role != tokenizer.User && messages[n-1].Role != tokenizer.Tool) {
		o.Fail("field %q must end with a message of the user or a tool, and the assistant's reply", field)
	}
	return messages, reply
}

// isBlank reports whether a field is missing, null or empty.
func isBlank(o rows.Object, field string) bool {
	raw, _ := o.Find(field)
	return slices.Contains([]string{"", "null", `""`, "[]", "{}", `"[]"`}, string(raw))
}

func (d TaskConfig) hasOptional(o rows.Object, field string) bool {
	return !isBlank(o, field) && slices.Contains(d.OptionalFields(), field)
}

func (d TaskConfig) optionalText(o rows.Object, field string) string {
	raw, _ := o.Find(field)
	looksEmpty := string(raw) == `"[]"` && slices.Contains(d.OptionalFields(), field) // It is a text here.
	if !looksEmpty && !d.hasOptional(o, field) {
		return ""
	}
	return o.Plain(field)
}

func (d TaskConfig) rejectUnsupported(o rows.Object) {
	for _, field := range unsupportedFields {
		if d.hasOptional(o, field) {
			o.Fail("field %q is not supported; remove it", field)
		}
	}
	for _, field := range preferenceFields {
		if !d.hasOptional(o, field) {
			continue
		}

		raw, _ := o.Find(field)
		text, _ := rows.PlainText(raw)
		text = strings.TrimSpace(text)
		number, err := strconv.ParseFloat(text, 64)
		if strings.EqualFold(text, "false") || (err == nil && number <= 0) {
			o.Fail("field %q marks the reply as undesirable, but it would be learned; remove such rows, or the "+
				"field if it has another meaning", field)
		}
	}
}

// readPrompt returns the messages of the task's Messages field, with Alpaca's additions.
func (d TaskConfig) readPrompt(o rows.Object, inference bool) (messages []tokenizer.Message) {
	if _, ok := o.Find(d.Messages); !ok {
		o.Fail("field %q is %w, want a list of messages; the row has %s", d.Messages, ErrMissing, o.FieldNames())
		return nil
	}

	if d.hasOptional(o, historyField) {
		var pairs [][]string
		invalid := json.Unmarshal(embeddedJSON(o, historyField), &pairs) != nil
		if invalid || slices.ContainsFunc(pairs, func(pair []string) bool { return len(pair) != 2 }) {
			o.Fail("field %q is invalid, want a list of pairs of a prompt and its reply", historyField)
			return nil
		}
		for _, pair := range pairs {
			messages = append(messages, tokenizer.Message{Role: tokenizer.User, Content: pair[0]},
				tokenizer.Message{Role: tokenizer.Assistant, Content: pair[1]})
		}
	}

	textRole := ""
	if d.Completion != "" || (inference && !isBlank(o, d.Messages)) {
		textRole = tokenizer.User
	}
	messages = append(messages, readMessages(o, d.Messages, textRole)...)

	for _, field := range []string{contextField, inputField} {
		input := d.optionalText(o, field)
		if input == "" || len(messages) == 0 {
			continue
		}

		last := &messages[len(messages)-1]
		if last.Content != "" {
			last.Content += "\n\n"
		}
		last.Content += input
	}
	return messages
}

// listOfMessages matches the start of JSON that is a conversation and not the text of one message.
var listOfMessages = regexp.MustCompile(
	`^\[\s*\{[^{}]*"(role|from)"\s*:\s*"(system|developer|user|assistant|human|gpt)"`)

// holdsMessages reports whether a field is a list of messages, which may be JSON in a string.
func holdsMessages(o rows.Object, field string) bool {
	raw, _ := o.Find(field)
	text := embeddedJSON(o, field)
	var list []map[string]json.RawMessage
	if json.Unmarshal(text, &list) != nil || len(list) == 0 {
		return listOfMessages.Match(text) // Reading the field reports the syntax error.
	}

	has := func(key string) bool { return list[0][key] != nil }
	if raw[0] == '[' { // A list cannot be a text.
		return has("role") || has("from")
	}
	return (has("role") && (has("content") || has("tool_calls"))) || (has("from") && has("value"))
}

// embeddedJSON returns the value of a field or, if that is a string, its text.
func embeddedJSON(o rows.Object, field string) []byte {
	raw, _ := o.Find(field)
	var text string
	if json.Unmarshal(raw, &text) == nil && text != "" {
		return []byte(text)
	}
	return raw
}

// objectsIn returns a list of objects, which may be JSON in a string, as in a CSV file.
func objectsIn(o rows.Object, field string) []rows.Object {
	raw, _ := o.Find(field)
	if text := embeddedJSON(o, field); json.Valid(text) && text[0] == '[' {
		raw = text
	}
	o.Fields = map[string]json.RawMessage{field: raw}
	return o.Objects(field)
}

// readMessages returns the list in a field. Unless textRole is empty, the field may instead be the
// text of one message with that role.
func readMessages(o rows.Object, field, textRole string) (messages []tokenizer.Message) {
	if textRole != "" && !holdsMessages(o, field) {
		if raw, _ := o.Find(field); rows.IsNull(raw) {
			return []tokenizer.Message{{Role: textRole}}
		}
		return []tokenizer.Message{{Role: textRole, Content: o.Plain(field)}}
	}
	for _, item := range objectsIn(o, field) {
		messages = append(messages, readMessage(item))
	}
	return messages
}

// readTools returns the schemas of a row's functions as a JSON list, or "".
func (d TaskConfig) readTools(o rows.Object) string {
	if !d.hasOptional(o, toolsField) {
		return ""
	}

	var tools []json.RawMessage
	objects := objectsIn(o, toolsField)
	if json.Unmarshal(embeddedJSON(o, toolsField), &tools) != nil || len(tools) != len(objects) {
		o.Fail("field %q is invalid, want a list of function schemas", toolsField)
		return ""
	}

	for i, tool := range objects {
		if !tool.Has("type") && tool.Has("name") { // ShareGPT omits the wrapper that templates expect.
			tools[i] = slices.Concat([]byte(`{"type":"function","function":`), tools[i], []byte("}"))
		}
	}
	return compactJSON(tools)
}

// compactJSON encodes a value whose parts are valid JSON.
func compactJSON(value any) string {
	var out strings.Builder
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value)
	return strings.TrimSpace(out.String())
}
