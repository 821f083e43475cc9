package httpapi

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

// request is the body of /v1/generate, /v1/classify and /v1/score.
type request struct {
	Adapter                   string            `json:"adapter"`        // optional if only one is served
	Task                      string            `json:"task"`           // defaults to the adapter's first task
	Inputs                    []json.RawMessage `json:"inputs"`         // texts, or rows of the task's fields
	MaxNewTokens              *int              `json:"max_new_tokens"` // defaults to the server's limit
	Targets                   []*string         `json:"targets"`        // for /v1/score
	ShowSource                bool              `json:"show_source"`    // include the encoder input in the response
	pipeline.GenerationConfig                   // for /v1/generate
}

type response struct {
	Adapter string                `json:"adapter"`
	Step    string                `json:"step,omitempty"` // training step of the adapter
	Outputs []pipeline.Prediction `json:"outputs,omitempty"`
	Scores  [][]score             `json:"scores,omitempty"` // per input and target
	Sources []string              `json:"sources,omitempty"`

	Truncated []int `json:"truncated,omitempty"` // indices of truncated inputs
	AtLimit   []int `json:"at_limit,omitempty"`  // indices of outputs that were cut at max_new_tokens
}

type score struct {
	Loss   float64 `json:"loss"`   // negative log-likelihood of the target
	Tokens int     `json:"tokens"` // target length, including </s>
}

// readJSON decodes a body that holds one JSON value. Unknown fields are errors.
func readJSON(r *http.Request, into any) error {
	err := decodeJSON(r.Body, into)
	if _, large := errors.AsType[*http.MaxBytesError](err); large || err == nil {
		return err
	}
	return cmp.Or(r.Context().Err(), invalidJSON(err))
}

func decodeJSON(r io.Reader, into any) error {
	d := json.NewDecoder(r)
	d.DisallowUnknownFields()
	if err := d.Decode(into); err != nil {
		return err
	}
	if _, err := d.Token(); err != io.EOF {
		return errors.New("unexpected data after the JSON object")
	}
	return nil
}

// invalidJSON converts a decoding error, which may be nil, to a response.
func invalidJSON(err error) error {
	if _, converted := errors.AsType[*statusError](err); err == nil || converted {
		return err
	}

	// Package encoding/json has no type for this error.
	if name, ok := strings.CutPrefix(err.Error(), "json: unknown field "); ok {
		return unknownFieldError{badRequest("unknown field %s; /openapi.yaml lists the supported ones", name)}
	}

	if errors.Is(err, tokenizer.ErrPart) {
		return badRequest("%s", tokenizer.ErrPart)
	}

	if e, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		remedy := "see /openapi.yaml"
		if e.Type.Kind() == reflect.Slice {
			remedy = "pass an array, as in [...]"
		}
		return badRequest("%s cannot be a JSON %s; %s", cmp.Or(e.Field, "the request body"), e.Value, remedy)
	}

	return badRequest("invalid request body: %s, want a JSON object",
		strings.TrimPrefix(err.Error(), "json: "))
}

func writeJSON(w http.ResponseWriter, code int, body any) {
	var b bytes.Buffer
	enc := json.NewEncoder(&b)
	enc.SetEscapeHTML(false)
	if err := enc.Encode(body); err != nil {
		code = http.StatusInternalServerError
		b.Reset()
		b.WriteString(`{"error":{"message":"non-finite value in response","type":"server_error","code":500}}` + "\n")
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(code)
	_, _ = w.Write(b.Bytes()) // The client may have disconnected.
}

// find returns the named adapter. The name may be empty if only one adapter is served.
func (s *Server) find(name string) (*Adapter, error) {
	if name == "" {
		if all := s.Library.List(); len(all) == 1 {
			return all[0], nil
		}
		return nil, badRequest("no adapter specified; GET /v1/models lists the adapters")
	}
	if served := s.Library.Get(name); served != nil {
		return served, nil
	}
	return nil, &statusError{http.StatusNotFound,
		"unknown adapter " + strings.ToValidUTF8(name, "?") + "; GET /v1/models lists the adapters"}
}

// check rejects the options that the endpoint at path does not use.
func (req request) check(path string) error {
	switch {
	case req.Targets != nil && path != "/v1/score":
		return badRequest("targets has no effect in %s; use /v1/score", path)
	case path == "/v1/generate":
		return nil
	case req.MaxNewTokens != nil:
		return badRequest("max_new_tokens has no effect in %s; omit it", path)
	}
	return rejectSet(req.GenerationConfig, "in "+path)
}

// preprocessor returns the adapter's preprocessor for a request. maxTokens is the value of the
// option with the given name, or nil. It is an upper bound, which the server's lower limit satisfies.
func (s *Server) preprocessor(
	served *Adapter, generation pipeline.GenerationConfig, name string, maxTokens *int,
) (pipeline.Preprocessor, error) {
	pre := s.Preprocessor.ForAdapter(served.Metadata)
	pre.Tokenizer = served.tokenizer
	if maxTokens != nil {
		if *maxTokens < 1 {
			return pre, badRequest("%s is %d, want at least 1", name, *maxTokens)
		}
		limit := max(pre.MaxTarget, s.Preprocessor.MaxTarget)
		pre.MaxTarget = min(*maxTokens, limit)
	}

	if err := pre.SetGeneration(generation); err != nil {
		return pre, badRequest("%v", err)
	}
	return pre, nil
}

// parseRequest decodes and validates a request, and tokenizes its inputs.
func (s *Server) parseRequest(r *http.Request) (
	req request, served *Adapter, schema *pipeline.Schema, list []*pipeline.Input, err error,
) {
	err = readJSON(r, &req)
	if err == nil {
		err = req.check(r.URL.Path)
	} else if _, unknown := errors.AsType[unknownFieldError](err); unknown && req.Inputs == nil {
		err = badRequest(`%v, and the texts or rows belong in "inputs", as in {"inputs": ["text"]}`, err)
	}

	if err != nil {
		return req, nil, nil, nil, err
	}

	served, err = s.find(req.Adapter)
	if err != nil {
		return req, nil, nil, nil, err
	}

	schema, err = served.Schema(req.Task)
	if err != nil {
		return req, nil, nil, nil, badRequest("%v", err)
	}
	if len(req.Inputs) == 0 {
		return req, nil, nil, nil, badRequest(`no inputs, want "inputs": a list of texts or rows`)
	}

	if err := s.Batcher.CheckSize(len(req.Inputs), max(len(req.Targets), len(schema.Labels))); err != nil {
		return req, nil, nil, nil, err
	}

	pre, err := s.preprocessor(served, req.GenerationConfig, "max_new_tokens", req.MaxNewTokens)
	if err != nil {
		return req, nil, nil, nil, err
	}

	for i, input := range req.Inputs {
		if err := context.Cause(r.Context()); err != nil {
			return req, nil, nil, nil, err
		}
		q, err := pre.ParseInput(schema, input)
		if err != nil {
			return req, nil, nil, nil, badRequest("input %d: %v", i, err)
		}
		list = append(list, q)
	}

	return req, served, schema, list, nil
}

// respond runs inference and writes the response.
func (s *Server) respond(
	w http.ResponseWriter, r *http.Request, req request, served *Adapter, list []*pipeline.Input,
) error {
	queries := make([]serving.Query, len(list))
	for i, q := range list {
		queries[i] = served.query(q, s.Logger)
	}

	replies, err := s.Batcher.Infer(r.Context(), queries...)
	if err != nil {
		return err
	}

	res := response{Adapter: served.Name, Step: served.Metadata["step"], Truncated: truncated(list)}
	for i, q := range list {
		res.Outputs = append(res.Outputs, q.Prediction(replies[i]))
		if q.AtLimit(replies[i]) {
			res.AtLimit = append(res.AtLimit, i)
		}
		if req.ShowSource {
			res.Sources = append(res.Sources, q.Source)
		}
	}

	writeJSON(w, http.StatusOK, res)
	return nil
}

// checkDecoder rejects an adapter that cannot generate or score text.
func (served *Adapter) checkDecoder() error {
	if err := served.schemas[0].CheckText(); err != nil {
		return badRequest("%s: %v; use /v1/classify", served.Name, err)
	}
	return nil
}

func (s *Server) generate(w http.ResponseWriter, r *http.Request) error {
	req, served, _, list, err := s.parseRequest(r)
	if err != nil {
		return err
	}
	if err := served.checkDecoder(); err != nil {
		return err
	}
	for _, q := range list {
		q.Generate()
	}
	return s.respond(w, r, req, served, list)
}

func (s *Server) classify(w http.ResponseWriter, r *http.Request) error {
	req, served, schema, list, err := s.parseRequest(r)
	if err != nil {
		return err
	}
	if schema.Labels == nil {
		return badRequest("adapter %s has no labels; use /v1/generate", served.Name)
	}
	for _, q := range list {
		q.Classify()
	}
	return s.respond(w, r, req, served, list)
}

func (s *Server) score(w http.ResponseWriter, r *http.Request) error {
	req, served, _, list, err := s.parseRequest(r)
	if err != nil {
		return err
	}
	if err := served.checkDecoder(); err != nil {
		return err
	}
	if len(req.Targets) == 0 {
		return badRequest(`no targets, want "targets": a list of texts`)
	}

	targets := make([][]int32, len(req.Targets))
	limit := max(s.Preprocessor.ForAdapter(served.Metadata).MaxTarget, s.Preprocessor.MaxTarget)
	for i, t := range req.Targets {
		if err := context.Cause(r.Context()); err != nil {
			return err
		}
		if t == nil {
			return badRequest(`target %d is null, want a text, which may be ""`, i)
		}
		targets[i], _, err = tokenizer.EncodeTarget(served.tokenizer, *t, 0)
		if err != nil {
			return badRequest("target %d: %v", i, err)
		}
		if len(targets[i]) > limit {
			return badRequest("target %d has %d tokens, want at most %d", i, len(targets[i]), limit)
		}
	}

	queries := make([]serving.Query, len(list))
	for i, q := range list {
		q.Generate()
		queries[i] = served.query(q, s.Logger)
		queries[i].MaxNew = 0
		queries[i].Targets = targets
	}

	replies, err := s.Batcher.Infer(r.Context(), queries...)
	if err != nil {
		return err
	}

	res := response{Adapter: served.Name, Step: served.Metadata["step"], Truncated: truncated(list)}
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
