package httpapi

import (
	"cmp"
	"encoding/json"
	"net/http"

	"github.com/dptune/dpt/model/pipeline"
)

// inference is a request of the Hugging Face Inference API. Unknown parameters are rejected.
type inference struct {
	Inputs     json.RawMessage `json:"inputs"`
	Stream     *bool           `json:"stream"`
	Options    json.RawMessage `json:"options"` // These only concern the hosted service.
	Parameters struct {
		pipeline.GenerationConfig
		MaxNewTokens   *int     `json:"max_new_tokens"`
		Stop           []string `json:"stop"`
		Details        bool     `json:"details"` // Details are always included.
		ReturnFullText bool     `json:"return_full_text"`
	} `json:"parameters"`
}

type labelScore struct {
	Label     string  `json:"label"`
	Score     float64 `json:"score"`
	Truncated bool    `json:"truncated,omitempty"`
}

// generatedText is a result or a stream event in the format of Text Generation Inference.
type generatedText struct {
	Token     *streamToken   `json:"token,omitempty"`
	Text      *string        `json:"generated_text"`
	Details   map[string]any `json:"details"`
	Truncated bool           `json:"truncated,omitempty"`
}

type streamToken struct {
	ID   int32  `json:"id"`
	Text string `json:"text"`
}

// infer serves text classification and text generation, which the API sends to the same URL. A
// adapter with labels classifies, unless the request has an option that only generation has.
func (s *Server) infer(w http.ResponseWriter, r *http.Request) error {
	var req inference
	if err := readJSON(r, &req, true); err != nil {
		return err
	}
	texts, err := stringList("inputs", req.Inputs)
	params, stream := req.Parameters, req.Stream != nil && *req.Stream
	if err != nil || len(texts) == 0 || stream && len(texts) > 1 {
		return badRequest("inputs must be a string or, without stream, a list of strings")
	}
	// As in Text Generation Inference, a sampling parameter implies do_sample.
	if params.Temperature != nil || params.TopK != nil || params.TopP != nil {
		params.DoSample = cmp.Or(params.DoSample, new(true))
	}
	t := textRequest{
		texts: texts, stops: params.Stop, maxTokens: params.MaxNewTokens, generation: params.GenerationConfig,
	}
	if err := s.prepare(r.PathValue("name"), &t); err != nil {
		return err
	}
	generates := req.Stream != nil || params.MaxNewTokens != nil || params.Stop != nil || params.Details
	if t.adapter.schemas[""].Labels != nil && !generates {
		return s.inferLabels(w, r, &t)
	}
	var emit func(int, int32, string)
	if stream {
		emit = func(_ int, id int32, text string) { sendEvent(w, generatedText{Token: &streamToken{id, text}}) }
	}
	results, err := s.run(r.Context(), &t, emit)
	if err != nil {
		return err
	}
	var out []generatedText
	for i, result := range results {
		details := map[string]any{"finish_reason": "eos_token", "generated_tokens": result.tokens}
		if result.stopped {
			details["finish_reason"] = "stop_sequence"
		} else if result.atLimit {
			details["finish_reason"] = "length"
		}
		if params.ReturnFullText {
			result.text = texts[i] + result.text
		}
		out = append(out, generatedText{Text: &result.text, Details: details, Truncated: t.inputs[i].Truncated})
	}
	if stream {
		out[0].Token = &streamToken{t.pre.Tokenizer.EOSID(), results[0].unsent}
		sendEvent(w, out[0])
	} else {
		writeJSON(w, http.StatusOK, out)
	}
	return nil
}

// inferLabels responds with the top_k labels of each input, most probable first.
func (s *Server) inferLabels(w http.ResponseWriter, r *http.Request, t *textRequest) error {
	for _, in := range t.inputs {
		in.Classify()
	}
	results, err := s.run(r.Context(), t, nil)
	if err != nil {
		return err
	}
	out := make([][]labelScore, len(results))
	for i, result := range results {
		for _, p := range result.Top(*cmp.Or(t.generation.TopK, new(0))) {
			out[i] = append(out[i], labelScore{p.Label, p.Value, t.inputs[i].Truncated})
		}
	}
	writeJSON(w, http.StatusOK, out)
	return nil
}
