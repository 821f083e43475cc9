package export

import (
	"bytes"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
)

// Ollama does not run the Jinja template in a GGUF file. A Modelfile therefore has a Go template,
// which is derived from the text that the chat template puts between placeholder messages.

// ModelfilePath returns the path of the Modelfile that accompanies a GGUF file.
func ModelfilePath(gguf string) string {
	return strings.TrimSuffix(gguf, filepath.Ext(gguf)) + ".Modelfile"
}

// Modelfile configures Ollama for a GGUF file.
type Modelfile struct {
	Text string
	// Differs describes the conversations for which Ollama's prompt is not that of training.
	Differs []string
	// StartDiffers describes those whose first tokens differ, in llama.cpp too.
	StartDiffers []string
}

// shape is a kind of conversation.
type shape struct {
	description string
	roles       []string
}

// shapes lists the conversations that a Modelfile should reproduce, by priority.
var shapes = []shape{
	{"one message", []string{tokenizer.User}},
	{"a system message", []string{tokenizer.System, tokenizer.User}},
	{"several turns", []string{tokenizer.User, tokenizer.Assistant, tokenizer.User}},
	{"a system message and several turns", []string{
		tokenizer.System, tokenizer.User, tokenizer.Assistant, tokenizer.User, tokenizer.Assistant, tokenizer.User,
	}},
	{"a greeting", []string{tokenizer.Assistant, tokenizer.User}},
	{"a system message and a greeting", []string{tokenizer.System, tokenizer.Assistant, tokenizer.User}},
	{"a later system message", []string{tokenizer.User, tokenizer.Assistant, tokenizer.System, tokenizer.User}},
}

// boundary holds the roles of two consecutive messages. Either is empty at an end of the prompt.
type boundary struct{ from, to string }

// NewModelfile returns the Modelfile for a GGUF file beside it, whose tokenizer is t. It selects
// greedy decoding and a context of at least contextLength tokens.
func NewModelfile(ggufName string, t tokenizer.Tokenizer, contextLength int) (Modelfile, error) {
	bpe, ok := tokenizer.DescribeBPE(t)
	if !ok {
		return Modelfile{}, errors.New("the tokenizer is not one for a decoder-only model")
	}

	var out Modelfile
	var order []boundary
	texts := map[boundary]string{}
	for i, s := range shapes {
		between, err := separators(t, s.conversation())
		if err != nil && i > 0 {
			continue // Training and serving reject such a conversation too.
		}

		if tokenizer.GGUFChangesStart(t, s.conversation()) {
			out.StartDiffers = append(out.StartDiffers, s.description)
		}

		matches := between != nil
		for k, text := range between {
			b := s.boundary(k)
			if _, known := texts[b]; !known {
				texts[b] = text
				order = append(order, b)
			}
			matches = matches && texts[b] == text
		}
		if !matches {
			out.Differs = append(out.Differs, s.description)
		}
	}

	var cases strings.Builder
	for _, b := range order {
		text := texts[b]
		if b.from == "" {
			text = bpe.PromptPrefix + text
		}
		if b.from == "" && bpe.AddBOS { // Ollama adds this token itself.
			text = strings.TrimPrefix(text, bpe.Pieces[bpe.BOS])
		}
		if b.to != "" {
			fmt.Fprintf(&cases, "{{- if and (eq $previous %q) (eq .Role %q) }}{{ %s }}{{ end }}\n",
				b.from, b.to, goLiteral(text))
		}
	}

	const defaultContext = 4096
	out.Text = fmt.Sprintf(modelfileFormat, ggufName, &cases, goLiteral(texts[boundary{from: tokenizer.User}]),
		max(contextLength, defaultContext))
	return out, nil
}

// IsOwnModelfile reports whether a text is that of a [Modelfile].
func IsOwnModelfile(text []byte) bool { return bytes.HasSuffix(text, []byte(modelfileEnd)) }

// modelfileEnd is the last line, so that a Modelfile to which the user has added lines is theirs.
const modelfileEnd = "# " + signature + "\n"

const modelfileFormat = `FROM "./%s"
TEMPLATE """{{ $previous := "" }}
{{- range .Messages }}
%s{{- .Content }}{{ $previous = .Role }}
{{- end }}{{ %s }}"""
PARAMETER temperature 0
PARAMETER repeat_penalty 1
PARAMETER num_ctx %d
` + modelfileEnd

// boundary returns the boundary before message i.
func (s shape) boundary(i int) (b boundary) {
	if i > 0 {
		b.from = s.roles[i-1]
	}
	if i < len(s.roles) {
		b.to = s.roles[i]
	}
	return b
}

// conversation returns placeholder messages with the roles of s.
func (s shape) conversation() (c tokenizer.Conversation) {
	for i, role := range s.roles {
		c.Messages = append(c.Messages, tokenizer.Message{Role: role, Content: fmt.Sprintf("\ue000Text %d\ue001", i)})
	}
	return c
}

// separators returns the texts around the messages of c, or nil unless the prompt shows each of
// them once and in order.
func separators(t tokenizer.Tokenizer, c tokenizer.Conversation) (between []string, _ error) {
	prompt, err := tokenizer.PromptText(t, c)
	if err != nil {
		return nil, err
	}

	rest := prompt
	for _, m := range c.Messages {
		before, after, found := strings.Cut(rest, m.Content)
		if !found || strings.Count(prompt, m.Content) > 1 {
			return nil, nil
		}
		between = append(between, before)
		rest = after
	}
	return append(between, rest), nil
}

// goLiteral quotes an untrusted text so that it can end neither the literal nor the Modelfile's
// value.
func goLiteral(text string) string {
	parts := strings.Split(text, `"`)
	for i, part := range parts {
		quoted := strconv.Quote(part)
		parts[i] = quoted[1 : len(quoted)-1]
	}
	return `"` + strings.Join(parts, `\x22`) + `"`
}
