package httpapi

import (
	"cmp"
	"crypto/rand"
	"encoding/json"
	"encoding/json/jsontext"
	jsonv2 "encoding/json/v2"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/pipeline"
)

// maxMessages bounds the length of a conversation.
const maxMessages = 1024

// completion is the body of /v1/completions and /v1/chat/completions. See also openAIOptions.
type completion struct {
	Model               string          `json:"model"`
	Prompt              json.RawMessage `json:"prompt"` // a text or a list of texts
	Messages            []message       `json:"messages"`
	MaxTokens           *int            `json:"max_tokens"`
	MaxCompletionTokens *int            `json:"max_completion_tokens"`
	Temperature         *float64        `json:"temperature"` // 0 is greedy, and the default without top_p
	TopP                *float64        `json:"top_p"`
	Seed                *uint64         `json:"seed"`
	Stop                json.RawMessage `json:"stop"`
	Stream              bool            `json:"stream"`
	StreamOptions       *struct {
		IncludeUsage bool `json:"include_usage"`
	} `json:"stream_options"`
}

type message struct {
	Role    string            `json:"role,omitempty"`
	Content tokenizer.Content `json:"content"`
}

// UnmarshalJSONFrom implements [jsonv2.UnmarshalerFrom]. Clients send a reply back with all of its
// optional fields, so those that are null are ignored.
func (m *message) UnmarshalJSONFrom(d *jsontext.Decoder) error {
	var fields map[string]json.RawMessage
	if err := jsonv2.UnmarshalDecode(d, &fields); err != nil {
		return err
	}
	type plain message
	return messageOptions.decode(fields, (*plain)(m))
}

type choice struct {
	Text         *string  `json:"text,omitempty"`
	Message      *message `json:"message,omitempty"`
	Delta        *message `json:"delta,omitempty"`
	Index        int      `json:"index"`
	Logprobs     *int     `json:"logprobs"` // always null
	FinishReason *string  `json:"finish_reason"`
}

type completionResponse struct {
	ID          string   `json:"id"`
	Object      string   `json:"object"`
	Created     int64    `json:"created"`
	Model       string   `json:"model"`
	Fingerprint string   `json:"system_fingerprint"` // changes when the adapter is reloaded
	Choices     []choice `json:"choices"`
	Usage       usage    `json:"usage,omitzero"`
	Truncated   []int    `json:"truncated,omitempty"` // indices of truncated inputs
}

type usage struct {
	Prompt     int `json:"prompt_tokens"`
	Completion int `json:"completion_tokens"`
	Total      int `json:"total_tokens"`
}

// request validates c and converts it.
func (c *completion) request(chat bool) (t textRequest, err error) {
	t.texts, err = stringList("prompt", c.Prompt)
	switch {
	case chat && c.Prompt != nil, !chat && c.Messages != nil:
		return t, badRequest("send prompt to /v1/completions, and messages to /v1/chat/completions")
	case c.StreamOptions != nil && !c.Stream:
		return t, badRequest("stream_options requires stream")
	case c.MaxTokens != nil && c.MaxCompletionTokens != nil && *c.MaxTokens != *c.MaxCompletionTokens:
		return t, badRequest("max_tokens and max_completion_tokens differ; set only one")
	case c.Temperature != nil && *c.Temperature < 0:
		return t, badRequest("temperature is %v, want more than 0, or 0 for greedy decoding", *c.Temperature)
	case c.TopP != nil && !(*c.TopP > 0 && *c.TopP <= 1):
		return t, badRequest("top_p is %v, want more than 0, and at most 1", *c.TopP)
	case chat:
		t.messages, err = conversation(c.Messages)
		if err != nil {
			return t, err
		}
	case err != nil || len(t.texts) == 0:
		return t, badRequest("prompt must be a string or a list of strings")
	}

	// Greedy decoding satisfies any seed and top_p. The OpenAI API has no top_k, so that is disabled.
	samples := c.TopP != nil && *c.TopP < 1
	if c.Temperature != nil {
		samples = *c.Temperature != 0
	}
	if samples {
		t.generation = pipeline.GenerationConfig{
			DoSample: new(true), Temperature: c.Temperature, TopK: new(0), TopP: c.TopP, Seed: c.Seed,
		}
	}

	t.maxTokens = c.MaxTokens
	t.maxTokensName = "max_tokens"
	if c.MaxTokens == nil {
		t.maxTokens = c.MaxCompletionTokens
		t.maxTokensName = "max_completion_tokens"
	}

	t.stops, err = stringList("stop", c.Stop)
	return t, err
}

// conversation validates the messages of a request and converts them.
func conversation(messages []message) (out []tokenizer.Message, _ error) {
	if len(messages) == 0 || len(messages) > maxMessages {
		return nil, badRequest("messages has %d elements, want 1 to %d", len(messages), maxMessages)
	}

	for i, m := range messages {
		role, ok := tokenizer.ParseRole(m.Role)
		if !ok || role == tokenizer.Tool {
			return nil, badRequest("message %d has the role %.40q, want system, user or assistant", i, m.Role)
		}
		if role == tokenizer.User && m.Content == "" {
			return nil, badRequest("message %d has no content", i)
		}
		out = append(out, tokenizer.Message{Role: role, Content: string(m.Content)})
	}

	return out, nil
}

// complete serves completions and chat completions.
func (s *Server) complete(w http.ResponseWriter, r *http.Request) error {
	chat := strings.HasSuffix(r.URL.Path, "/v1/chat/completions")
	var c completion
	var options map[string]json.RawMessage
	if err := readJSON(r, &options); err != nil {
		return err
	}
	if err := openAIOptions.decode(options, &c); err != nil {
		return err
	}

	textReq, err := c.request(chat)
	if err != nil {
		return err
	}

	// If the URL names the adapter, clients fill model with a placeholder.
	served, err := s.find(cmp.Or(r.PathValue("name"), c.Model))
	if err != nil {
		return err
	}
	if other := s.Library.Get(c.Model); other != nil && other.Name != served.Name {
		return badRequest("model is %s, but the URL names %s; omit model", other.Name, served.Name)
	}
	if served.schemas[0].Labels != nil && textReq.generation.DoSample != nil {
		return badRequest("%s is a classifier, which predicts the most probable label and cannot sample with "+
			"temperature or top_p; set temperature to 0", served.Name)
	}
	if err := s.prepare(r.Context(), served, &textReq); err != nil {
		return err
	}

	out := completionWriter{w: w, chat: chat, stream: c.Stream, role: "assistant", res: completionResponse{
		ID: "cmpl-" + rand.Text(), Created: time.Now().Unix(), Model: textReq.adapter.Name,
		Truncated:   truncated(textReq.inputs),
		Fingerprint: fmt.Sprintf("fp_%x", textReq.adapter.Loaded.UnixNano()),
	}}
	var emit func(int, int32, string)
	if c.Stream {
		emit = func(i int, _ int32, text string) { out.add(i, text, nil) }
	}

	results, err := s.run(r.Context(), &textReq, emit)
	if err != nil {
		return err
	}

	var inputTokens, outputTokens int
	for i, result := range results {
		reason := "stop"
		if result.atLimit {
			reason = "length"
		}
		out.add(i, result.unsent, &reason)
		inputTokens += textReq.inputs[i].Tokens()
		outputTokens += result.tokens
	}

	out.res.Usage = usage{Prompt: inputTokens, Completion: outputTokens, Total: inputTokens + outputTokens}
	if !c.Stream {
		writeJSON(w, http.StatusOK, out.res)
		return nil
	}
	if c.StreamOptions != nil && c.StreamOptions.IncludeUsage {
		sendEvent(w, out.res)
	}

	_, _ = io.WriteString(w, "data: [DONE]\n\n") // The client may have disconnected.
	return nil
}

// completionWriter collects the choices of a response, or streams each as a chunk.
type completionWriter struct {
	w            http.ResponseWriter
	chat, stream bool
	role         string // Only the first chunk has a role, because clients concatenate them.
	res          completionResponse
}

func (c *completionWriter) add(index int, text string, finishReason *string) {
	out := choice{Index: index, FinishReason: finishReason}
	m := &message{c.role, tokenizer.Content(text)}
	switch {
	case !c.chat:
		c.res.Object = "text_completion"
		out.Text = &text
	case c.stream:
		c.res.Object = "chat.completion.chunk"
		out.Delta = m
	default:
		c.res.Object = "chat.completion"
		out.Message = m
	}

	c.res.Choices = append(c.res.Choices, out)
	if c.stream {
		sendEvent(c.w, c.res)
		c.role = ""
		c.res.Choices = []choice{}
	}
}
