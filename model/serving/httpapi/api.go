package httpapi

import (
	"bytes"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"strings"

	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

// request is the body of /v1/generate, /v1/classify and /v1/score.
type request struct {
	Prompt                    string            `json:"prompt"`         // its name; not needed where there is one only
	Task                      string            `json:"task"`           // of a prompt for several; "" is its first
	Inputs                    []json.RawMessage `json:"inputs"`         // texts, or rows of the task's fields
	MaxNewTokens              int               `json:"max_new_tokens"` // of an output; 0 is the server's limit
	Targets                   []string          `json:"targets"`        // for /v1/score
	ShowSource                bool              `json:"show_source"`    // adds what the encoder reads
	pipeline.GenerationConfig                   // for /v1/generate
}

// response answers it.
type response struct {
	Prompt  string                `json:"prompt"`
	Step    string                `json:"step,omitempty"` // after which the prompt was taken from its training
	Outputs []pipeline.Prediction `json:"outputs,omitempty"`
	Scores  [][]score             `json:"scores,omitempty"` // per input and target
	Sources []string              `json:"sources,omitempty"`
}

// score tells how probable a target is.
type score struct {
	Loss   float64 `json:"loss"`   // minus the logarithm of the target's probability
	Tokens int     `json:"tokens"` // of the target, </s> included
}

// readJSON reads a body that is one JSON value with known fields.
func readJSON(r *http.Request, into any, strict bool) error {
	d := json.NewDecoder(r.Body)
	if strict {
		d.DisallowUnknownFields()
	}
	err := d.Decode(into)
	if err == nil {
		if _, more := d.Token(); more != io.EOF {
			err = errors.New("found more after the JSON object")
		}
	}
	var large *http.MaxBytesError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &large):
		return err
	case r.Context().Err() != nil:
		return r.Context().Err()
	}
	return badRequest("the request's body: %s, want a JSON object as the documentation shows",
		strings.TrimPrefix(err.Error(), "json: "))
}

func writeJSON(w http.ResponseWriter, code int, body any) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(body); err != nil {
		code = http.StatusInternalServerError
		b.Reset()
		b.WriteString(`{"error":{"message":"the answer is not finite","type":"server_error","code":500}}` + "\n")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(b.Bytes()) // the client may be gone
}

// find returns the prompt of a name; "" is the only one.
func (s *Server) find(name string) (*Prompt, error) {
	if name == "" {
		if all := s.Library.List(); len(all) == 1 {
			return all[0], nil
		}
		return nil, badRequest("no prompt is named, want one of those that GET /v1/models lists")
	}
	if p := s.Library.Get(name); p != nil {
		return p, nil
	}
	return nil, &statusError{http.StatusNotFound,
		"no prompt has the name " + strings.ToValidUTF8(name, "?") + ", want one of those that GET /v1/models lists"}
}

// questions reads a request and its inputs.
func (s *Server) questions(r *http.Request) (
	req request, p *Prompt, form *pipeline.Schema, list []*pipeline.Input, err error,
) {
	if err = readJSON(r, &req, true); err != nil {
		return req, nil, nil, nil, err
	}
	if p, err = s.find(req.Prompt); err != nil {
		return req, nil, nil, nil, err
	}
	if form, err = p.Form(req.Task); err != nil {
		return req, nil, nil, nil, badRequest("%v", err)
	}
	if len(req.Inputs) == 0 {
		return req, nil, nil, nil, badRequest(`no inputs, want "inputs": a list of texts or rows`)
	}
	asker := s.Asker
	if req.MaxNewTokens < 0 || req.MaxNewTokens > asker.MaxTarget {
		return req, nil, nil, nil, badRequest("max_new_tokens is %d, want 1 to %d", req.MaxNewTokens, asker.MaxTarget)
	}
	if req.MaxNewTokens > 0 {
		asker.MaxTarget = req.MaxNewTokens
	}
	if asker.Search, err = req.GenerationConfig.Search(); err != nil {
		return req, nil, nil, nil, badRequest("%v", err)
	}
	for i, input := range req.Inputs {
		q, err := asker.ParseInput(form, input)
		if err != nil {
			return req, nil, nil, nil, badRequest("input %d: %v", i, err)
		}
		list = append(list, q)
	}
	return req, p, form, list, nil
}

// respond asks the questions and answers the request.
func (s *Server) respond(
	w http.ResponseWriter, r *http.Request, req request, p *Prompt, list []*pipeline.Input,
) error {
	queries := make([]serving.Query, len(list))
	for i, q := range list {
		queries[i] = q.Query(p.Prompt)
	}
	replies, err := s.Batcher.Ask(r.Context(), queries...)
	if err != nil {
		return err
	}
	res := response{Prompt: p.Name, Step: p.Metadata["step"]}
	for i, q := range list {
		res.Outputs = append(res.Outputs, q.Prediction(replies[i]))
		if req.ShowSource {
			res.Sources = append(res.Sources, q.Source)
		}
	}
	writeJSON(w, http.StatusOK, res)
	return nil
}

func (s *Server) generate(w http.ResponseWriter, r *http.Request) error {
	req, p, _, list, err := s.questions(r)
	if err != nil {
		return err
	}
	for _, q := range list {
		q.Generate()
	}
	return s.respond(w, r, req, p, list)
}

func (s *Server) classify(w http.ResponseWriter, r *http.Request) error {
	req, p, form, list, err := s.questions(r)
	if err != nil {
		return err
	}
	if form.Labels == nil {
		return badRequest("prompt %s has no labels to choose from, want /v1/generate", p.Name)
	}
	for _, q := range list {
		q.Classify(form)
	}
	return s.respond(w, r, req, p, list)
}

func (s *Server) score(w http.ResponseWriter, r *http.Request) error {
	req, p, _, list, err := s.questions(r)
	if err != nil {
		return err
	}
	if len(req.Targets) == 0 {
		return badRequest(`no targets, want "targets": a list of texts`)
	}
	targets := make([][]int32, len(req.Targets))
	for i, t := range req.Targets {
		targets[i] = append(s.Asker.Tokenizer.Encode(t), s.Asker.Tokenizer.EOSID())
		if len(targets[i]) > s.Asker.MaxTarget {
			return badRequest("target %d has %d tokens, want at most %d", i, len(targets[i]), s.Asker.MaxTarget)
		}
	}
	queries := make([]serving.Query, len(list))
	for i, q := range list {
		q.Generate()
		queries[i] = q.Query(p.Prompt)
		queries[i].MaxNew, queries[i].Targets = 0, targets
	}
	replies, err := s.Batcher.Ask(r.Context(), queries...)
	if err != nil {
		return err
	}
	res := response{Prompt: p.Name, Step: p.Metadata["step"]}
	for i, q := range list {
		scores := make([]score, len(targets))
		for j, loss := range replies[i].Losses {
			scores[j] = score{loss, len(targets[j])}
		}
		res.Scores = append(res.Scores, scores)
		if req.ShowSource {
			res.Sources = append(res.Sources, q.Source)
		}
	}
	writeJSON(w, http.StatusOK, res)
	return nil
}
