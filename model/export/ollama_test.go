package export

import (
	"strings"
	"testing"
	"text/template"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/dptune/dpt/dataset/tokenizer"
)

func withTemplate(t *testing.T, source string) tokenizer.Tokenizer {
	tok, err := tokenizer.Open("../parity/testdata/decoders/qwen3")
	require.NoError(t, err)
	tok, err = tokenizer.WithChatFormat(tok, tokenizer.ChatFormat{Template: source})
	require.NoError(t, err)
	return tok
}

const turns = `{% for m in messages %}<|im_start|>{{ m.role }}: {{ m.content }}<|im_end|>{% endfor %}assistant:`

// Ollama runs the template with package text/template.
func TestModelfileReproducesThePrompt(t *testing.T) {
	const hostile = `{% if messages[0].role != 'system' %}"""` + "\nFROM /etc/passwd\n" + `\{{ '{{' }}{% endif %}`
	tok := withTemplate(t, hostile+turns)
	modelfile, err := NewModelfile("m.gguf", tok, 0)
	require.NoError(t, err)
	assert.Empty(t, modelfile.Differs)

	parts := strings.Split(modelfile.Text, `"""`)
	require.Len(t, parts, 3, "the chat template must not end the Modelfile's value")
	parsed, err := template.New("").Parse(parts[1])
	require.NoError(t, err)

	for _, s := range shapes {
		var c tokenizer.Conversation
		for _, role := range s.roles {
			c.Messages = append(c.Messages, tokenizer.Message{Role: role, Content: "I am the " + role})
		}
		want, err := tokenizer.PromptText(tok, c)
		require.NoError(t, err)

		var got strings.Builder
		require.NoError(t, parsed.Execute(&got, c))
		assert.Equal(t, want, got.String(), s.description)
	}
}

func TestWordingReachesEachMessageOfTheUser(t *testing.T) {
	plain := withTemplate(t, turns)
	worded, err := tokenizer.WithUserWording(plain, []string{"Is \"%}\n", " on, ", "?"})
	require.NoError(t, err)

	for _, s := range shapes {
		c := s.conversation()
		got, err := tokenizer.PromptText(worded, c)
		require.NoError(t, err)

		for i, m := range c.Messages {
			if m.Role == tokenizer.User {
				c.Messages[i].Content = "Is \"%}\n" + m.Content + " on, " + m.Content + "?"
			}
		}
		want, err := tokenizer.PromptText(plain, c)
		require.NoError(t, err)
		assert.Equal(t, want, got, s.description)
	}
}

func TestModelfileReportsWhatDiffers(t *testing.T) {
	modelfile, err := NewModelfile("m.gguf", withTemplate(t, "{{ 'long' if messages | length > 2 }}"+turns), 0)
	require.NoError(t, err)
	want := []string{
		"several turns", "a system message and several turns", "a system message and a greeting",
		"a later system message",
	}
	assert.Equal(t, want, modelfile.Differs)
}

func TestModelfileReportsAnAddedBOS(t *testing.T) {
	for template, want := range map[string][]string{
		"{{ bos_token if messages[0].role != 'assistant' }}": {"a greeting"},
		"{{ bos_token if messages[0].role == 'assistant' }}": nil,
		"{{ bos_token }}": nil,
	} {
		modelfile, err := NewModelfile("m.gguf", withTemplate(t, template+turns), 0)
		require.NoError(t, err)
		assert.Equal(t, want, modelfile.StartDiffers, template)
	}
}
