package httpapi

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"

	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model/pipeline"
	"github.com/dptune/dpt/model/serving"
)

// These limits bound the cost of matching stop sequences after every token.
const (
	maxStops     = 16
	maxStopBytes = 256
)

// textRequest is a request of the OpenAI or Hugging Face API, whose inputs are plain texts.
type textRequest struct {
	texts, stops  []string
	messages      []tokenizer.Message // messages replaces texts in a chat.
	maxTokens     *int
	maxTokensName string
	generation    pipeline.GenerationConfig

	// prepare sets the remaining fields.
	adapter *Adapter
	pre     pipeline.Preprocessor
	inputs  []*pipeline.Input
}

// textResult is the result for one text.
type textResult struct {
	pipeline.Prediction
	text             string // the generated text or the label, up to the first stop sequence
	unsent           string // the suffix of text that was not streamed
	output           []int32
	seed             *uint64 // nil unless sampling
	tokens           int     // A label counts as one token.
	stopped, atLimit bool
}

// prepare validates a request for an adapter and applies the task's template.
func (s *Server) prepare(ctx context.Context, served *Adapter, t *textRequest) (err error) {
	t.adapter = served
	if len(t.stops) > maxStops || slices.ContainsFunc(t.stops, func(s string) bool { return len(s) > maxStopBytes }) {
		return badRequest("too many or too long stop sequences, want at most %d of %d bytes", maxStops, maxStopBytes)
	}

	t.pre, err = s.preprocessor(t.adapter, t.generation, t.maxTokensName, t.maxTokens)
	if err != nil {
		return err
	}

	schema := t.adapter.schemas[0]
	if err := s.Batcher.CheckSize(max(1, len(t.texts)), len(schema.Labels)); err != nil {
		return err
	}

	if t.messages != nil {
		in, err := t.pre.Chat(schema, t.messages)
		if err == nil {
			t.inputs = append(t.inputs, in)
			err = in.Check()
		}
		if err != nil {
			return badRequest("%v", err)
		}
	}

	for i, text := range t.texts {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		in, err := t.pre.Completion(schema, text)
		if err != nil {
			return badRequest("input %d: %v", i, err)
		}
		if err := in.Check(); err != nil {
			return badRequest("%v", err)
		}
		t.inputs = append(t.inputs, in)
	}

	return nil
}

// run runs a prepared request. If emit is not nil, it is called for each generated token with the
// text that has become final, which may be empty.
func (s *Server) run(ctx context.Context, t *textRequest, emit func(i int, token int32, text string)) (
	[]textResult, error,
) {
	decode := func(output []int32) (string, bool) { return cutAtStop(t.pre.Tokenizer.Decode(output), t.stops) }
	queries := make([]serving.Query, len(t.inputs))
	sent := make([]string, len(t.inputs))

	for i, in := range t.inputs {
		queries[i] = t.adapter.query(in, s.Logger)
		if len(t.stops) > 0 {
			queries[i].Stop = func(output []int32) bool {
				_, stopped := decode(output)
				return stopped
			}
		}
	}

	var progress func(int, []int32)
	if emit != nil {
		progress = func(i int, output []int32) {
			text, _ := decode(output)
			text = finalPrefix(text, t.stops)
			text = text[min(len(text), len(sent[i])):]
			sent[i] += text
			emit(i, output[len(output)-1], text)
		}
	}

	replies, err := s.Batcher.Stream(ctx, queries, progress)
	results := make([]textResult, len(replies))
	for i, reply := range replies {
		r := &results[i]
		r.Prediction = t.inputs[i].Prediction(reply)
		r.text, r.stopped = cutAtStop(r.Text+r.Label, t.stops)
		r.unsent = r.text[min(len(r.text), len(sent[i])):]
		labelTokens := min(1, len(r.Probabilities))
		r.tokens = cmp.Or(len(reply.Output), labelTokens)
		r.output = reply.Output
		if queries[i].Search != nil && queries[i].Search.Sample {
			r.seed = &queries[i].Search.Seed
		}
		r.atLimit = !r.stopped && t.inputs[i].AtLimit(reply)
	}

	return results, err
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

// unstable lists the endings, with their prefixes, that the tokenizer may decode differently after
// more tokens: an incomplete character, and a space before punctuation or a contraction.
var unstable = []string{"\uFFFD", " n'", " 'v", " 'r"}

// finalPrefix removes the end of text if it is unstable or could start a stop sequence.
func finalPrefix(text string, stops []string) string {
	for _, pattern := range slices.Concat(stops, unstable) {
		for n := min(len(pattern), len(text)); n > 0; n-- {
			if rest, ok := strings.CutSuffix(text, pattern[:n]); ok {
				return finalPrefix(rest, stops)
			}
		}
	}
	return text
}

const eventStream = "text/event-stream"

// sendEvent writes a server-sent event. It ignores errors: a disconnect cancels the request.
func sendEvent(w http.ResponseWriter, event any) {
	w.Header().Set("Content-Type", eventStream)
	data, _ := json.Marshal(event)
	_, _ = fmt.Fprintf(w, "data: %s\n\n", data)
	_ = http.NewResponseController(w).Flush()
}

// stringList decodes a string, a list of strings, null or nothing.
func stringList(name string, raw json.RawMessage) (list []string, err error) {
	if len(raw) == 0 {
		return nil, nil
	}

	var items []*string
	isList := json.Unmarshal(raw, &items) == nil
	if isList && !slices.Contains(items, nil) {
		for _, item := range items {
			list = append(list, *item)
		}
		return list, nil
	}

	var one string
	if json.Unmarshal(raw, &one) != nil {
		return nil, badRequest("%s must be a string or a list of strings", name)
	}
	return []string{one}, nil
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
