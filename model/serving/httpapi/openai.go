package httpapi

import (
	"cmp"
	"encoding/json"
	"net/http"

	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/pipeline"
)

// modelEntry describes a prompt as an OpenAI model object, extended with its schema.
type modelEntry struct {
	ID      string   `json:"id"`
	Object  string   `json:"object"`
	Created int64    `json:"created"` // load time in Unix seconds
	OwnedBy string   `json:"owned_by"`
	Task    string   `json:"task,omitempty"`
	Fields  []string `json:"fields,omitempty"`
	Labels  []string `json:"labels,omitempty"`
	Step    string   `json:"step,omitempty"` // training step of the prompt
	Length  int      `json:"length"`         // virtual tokens
	From    string   `json:"from"`
}

func entryOf(p *Prompt) modelEntry {
	e := modelEntry{
		ID:      p.Name,
		Object:  "model",
		Created: p.Loaded.Unix(),
		OwnedBy: "dpt",
		Task:    p.Metadata["task"],
		Step:    p.Metadata["step"],
		Length:  p.Length(),
		From:    p.From,
	}
	if f, err := p.Schema(""); err == nil {
		e.Fields, e.Labels = f.Fields, f.Labels
	}
	return e
}

func (s *Server) listModels(w http.ResponseWriter, _ *http.Request) error {
	list := struct {
		Object string       `json:"object"`
		Data   []modelEntry `json:"data"`
	}{"list", []modelEntry{}}
	for _, p := range s.Library.List() {
		list.Data = append(list.Data, entryOf(p))
	}
	writeJSON(w, http.StatusOK, list)
	return nil
}

func (s *Server) showModel(w http.ResponseWriter, r *http.Request) error {
	p, err := s.find(r.PathValue("name"))
	if err != nil {
		return err
	}
	writeJSON(w, http.StatusOK, entryOf(p))
	return nil
}

// completion is the body of /v1/completions. Irrelevant fields such as "user" are ignored, and
// unsupported features are rejected.
type completion struct {
	Model       string          `json:"model"`
	Prompt      json.RawMessage `json:"prompt"` // a text or a list of texts
	MaxTokens   *int            `json:"max_tokens"`
	Temperature *float64        `json:"temperature"` // 0, the default, is greedy
	TopP        *float64        `json:"top_p"`
	Seed        *uint64         `json:"seed"`
	N           *int            `json:"n"`
	BestOf      *int            `json:"best_of"`
	Stream      bool            `json:"stream"`
	Echo        bool            `json:"echo"`
	Logprobs    *int            `json:"logprobs"`
	Suffix      *string         `json:"suffix"`
	Stop        json.RawMessage `json:"stop"`

	Messages            []message `json:"messages"`
	MaxCompletionTokens *int      `json:"max_completion_tokens"`
}

func (c *completion) check() error {
	c.MaxTokens = cmp.Or(c.MaxCompletionTokens, c.MaxTokens)
	switch {
	case c.N != nil && *c.N != 1 || c.BestOf != nil && *c.BestOf != 1:
		return badRequest("n and best_of must be 1")
	case c.Echo || c.Suffix != nil || c.Logprobs != nil:
		return badRequest("echo, suffix and logprobs are not supported; /v1/score gives the losses of targets")
	case c.MaxTokens != nil && *c.MaxTokens < 1:
		return badRequest("max_tokens is %d, want 1 or more", *c.MaxTokens)
	}
	return nil
}

// search returns the decoding strategy. The OpenAI API has no top_k, so that filter is disabled.
func (c *completion) search() (*model.Search, error) {
	if c.Temperature == nil || *c.Temperature == 0 {
		return nil, nil
	}
	sample, all := true, 0
	s := pipeline.GenerationConfig{
		DoSample: &sample, Temperature: c.Temperature, TopK: &all, TopP: c.TopP, Seed: c.Seed,
	}
	search, err := s.Search()
	if err != nil {
		return nil, badRequest("%v", err)
	}
	return search, nil
}
