package httpapi

import (
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

type message struct {
	Role    string `json:"role"`
	Content string `json:"content"`
}

type choice struct {
	Text         *string  `json:"text,omitempty"`
	Message      *message `json:"message,omitempty"`
	Delta        *message `json:"delta,omitempty"`
	Index        int      `json:"index"`
	Logprobs     *int     `json:"logprobs"` // always null
	FinishReason string   `json:"finish_reason"`
}

type completionResponse struct {
	ID      string   `json:"id"`
	Object  string   `json:"object"`
	Created int64    `json:"created"`
	Model   string   `json:"model"`
	Choices []choice `json:"choices"`
	Usage   struct {
		Prompt     int `json:"prompt_tokens"`
		Completion int `json:"completion_tokens"`
		Total      int `json:"total_tokens"`
	} `json:"usage"`
	Truncated []int `json:"truncated,omitempty"` // indices of truncated inputs
}

// stringList decodes a string, a list of strings, null or nothing.
func stringList(name string, raw json.RawMessage) (list []string, err error) {
	if len(raw) == 0 || json.Unmarshal(raw, &list) == nil {
		return list, nil
	}
	var one string
	if json.Unmarshal(raw, &one) != nil {
		return nil, badRequest("%s must be a string or a list of strings", name)
	}
	return []string{one}, nil
}

// inputs tokenizes the request's texts. It applies the template of a task that has one field.
func (c *completion) inputs(chat bool, p *Prompt, pre *pipeline.Preprocessor) (list []*pipeline.Input, err error) {
	texts, err := stringList("prompt", c.Prompt)
	switch {
	case chat && (len(c.Messages) != 1 || c.Messages[0].Role != "user"):
		return nil, badRequest("adapters do not support conversations; send exactly one user message")
	case chat:
		texts = []string{c.Messages[0].Content}
	case err != nil || len(texts) == 0:
		return nil, badRequest("prompt must be a string or a list of strings")
	}
	schema, err := p.Schema("")
	if err != nil {
		return nil, err
	}
	for _, text := range texts {
		var in *pipeline.Input
		if len(schema.Fields) != 1 {
			in = pre.Text(text)
		} else if in, err = pre.Row(schema, dataset.TextRow(map[string]string{schema.Fields[0]: text})); err != nil {
			return nil, badRequest("%v", err)
		}
		if p.HasHead() {
			in.Classify(schema)
		}
		list = append(list, in)
	}
	return list, nil
}

// complete serves completions and chat completions.
func (s *Server) complete(w http.ResponseWriter, r *http.Request) error {
	chat := r.URL.Path == "/v1/chat/completions"
	var c completion
	if err := readJSON(r, &c, false); err != nil {
		return err
	}
	if err := c.check(); err != nil {
		return err
	}
	stops, err := stringList("stop", c.Stop)
	if err != nil {
		return err
	}
	p, err := s.find(c.Model)
	if err != nil {
		return err
	}
	pre := s.Preprocessor.ForAdapter(p.Metadata)
	if c.MaxTokens != nil {
		pre.MaxTarget = min(max(pre.MaxTarget, s.Preprocessor.MaxTarget), *c.MaxTokens)
	}
	if pre.Search, err = c.search(); err != nil {
		return err
	}
	inputs, err := c.inputs(chat, p, &pre)
	if err != nil {
		return err
	}
	queries := make([]serving.Query, len(inputs))
	for i, in := range inputs {
		queries[i] = in.Query(p.Prompt)
	}
	replies, err := s.Batcher.Infer(r.Context(), queries...)
	if err != nil {
		return err
	}
	res := completionResponse{
		ID: "cmpl-" + rand.Text(), Created: time.Now().Unix(), Model: p.Name, Truncated: truncated(inputs),
	}
	for i, reply := range replies {
		pred := inputs[i].Prediction(reply)
		text, stopped := cutAtStop(pred.Text+pred.Label, stops)
		out := choice{Index: i, FinishReason: "stop"}
		if !stopped && len(reply.Output) == pre.MaxTarget {
			out.FinishReason = "length"
		}
		switch {
		case !chat:
			res.Object, out.Text = "text_completion", &text
		case c.Stream:
			res.Object, out.Delta = "chat.completion.chunk", &message{"assistant", text}
		default:
			res.Object, out.Message = "chat.completion", &message{"assistant", text}
		}
		res.Choices = append(res.Choices, out)
		res.Usage.Prompt += inputs[i].Tokens()
		res.Usage.Completion += len(reply.Output)
	}
	res.Usage.Total = res.Usage.Prompt + res.Usage.Completion
	if !c.Stream {
		writeJSON(w, http.StatusOK, res)
		return nil
	}
	// The batcher returns whole outputs, so the stream has a single chunk.
	chunk, err := json.Marshal(res)
	if err != nil {
		return err
	}
	w.Header().Set("Content-Type", "text/event-stream")
	_, _ = fmt.Fprintf(w, "data: %s\n\ndata: [DONE]\n\n", chunk) // The client may have disconnected.
	return nil
}

// cutAtStop returns the text before the earliest stop sequence, and whether there is one.
func cutAtStop(text string, stops []string) (string, bool) {
	end := len(text)
	for _, stop := range stops {
		if i := strings.Index(text, stop); i >= 0 && stop != "" {
			end = min(end, i)
		}
	}
	return text[:end], end < len(text)
}

// truncated returns the indices of the truncated inputs.
func truncated(inputs []*pipeline.Input) (indices []int) {
	for i, in := range inputs {
		if in.Truncated {
			indices = append(indices, i)
		}
	}
	return indices
}
