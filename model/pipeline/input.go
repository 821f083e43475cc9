package pipeline

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"

	"github.com/dptune/dpt/dataset"
	"github.com/dptune/dpt/dataset/tokenizer"
	"github.com/dptune/dpt/model"
	"github.com/dptune/dpt/model/serving"
)

// Preprocessor makes questions of texts. Its methods may be called from any goroutine.
type Preprocessor struct {
	Tokenizer tokenizer.Tokenizer
	MaxSource int           // tokens of a source, </s> included; 0 does not cut
	MaxTarget int           // tokens of an output
	Search    *model.Search // how an output is chosen; nil: greedily
}

// Input is a source, and what is wanted of it.
type Input struct {
	Source  string   // what the encoder reads
	Labels  []string // of which the answer is one; nil: the model's output
	pre     *Preprocessor
	ids     []int32
	targets [][]int32
}

// ParseInput returns the question of an input in JSON.
func (p *Preprocessor) ParseInput(schema *Schema, input []byte) (*Input, error) {
	input = bytes.TrimSpace(input)
	if !bytes.HasPrefix(input, []byte("{")) {
		var text *string
		if err := json.Unmarshal(input, &text); err != nil || text == nil {
			return nil, fmt.Errorf("found %s, want %s", abbreviate(input), schema.fieldList())
		}
		return p.Text(*text), nil
	}
	var object map[string]json.RawMessage
	if err := json.Unmarshal(input, &object); err != nil {
		return nil, fmt.Errorf("%w, want %s", err, schema.fieldList())
	}
	if schema.isText(object) {
		var text *string
		if err := json.Unmarshal(object["source"], &text); err != nil || text == nil {
			return nil, fmt.Errorf("field source: found %s, want a string", abbreviate(object["source"]))
		}
		return p.Text(*text), nil
	}
	if schema.Task == (dataset.Task{}) {
		return nil, fmt.Errorf("found an object without \"source\", want %s", schema.fieldList())
	}
	if texts, ok := allTexts(object); ok {
		return p.Row(schema, dataset.TextRow(texts))
	}
	row, err := dataset.ParseRow(input)
	if err != nil {
		return nil, err
	}
	return p.Row(schema, row)
}

// allTexts returns the values of an object if all are strings, as forms send them: numbers too.
func allTexts(object map[string]json.RawMessage) (map[string]string, bool) {
	texts := map[string]string{}
	for name, value := range object {
		var text *string
		if json.Unmarshal(value, &text) != nil || text == nil {
			return nil, false
		}
		texts[name] = *text
	}
	return texts, true
}

// isText reports whether an object holds a text for the encoder, and no row of the task.
func (schema *Schema) isText(object map[string]json.RawMessage) bool {
	if _, ok := object["source"]; !ok {
		return false
	}
	for _, field := range schema.Fields {
		if _, ok := object[field]; ok {
			return false
		}
	}
	return true
}

// abbreviate is a value for an error, cut to a length that people read.
func abbreviate(value []byte) string {
	const limit = 40
	if len(value) == 0 {
		return "nothing"
	}
	if len(value) > limit {
		return string(value[:limit]) + "…"
	}
	return string(value)
}

// Text is the question for the model's output for a text.
func (p *Preprocessor) Text(text string) *Input {
	return &Input{Source: text, pre: p, ids: p.Encode(text, p.MaxSource)}
}

// Row is the question that the form's task asks of a row.
func (p *Preprocessor) Row(schema *Schema, row dataset.Row) (*Input, error) {
	if schema.Task == (dataset.Task{}) {
		return nil, errors.New("no task is configured; pass plain text, or use a prompt that records its task")
	}
	source, err := schema.Task.Source(schema.Template, row)
	if err != nil {
		return nil, fmt.Errorf("task %s: %w", schema.Task.Name(), err)
	}
	in := p.Text(source)
	if schema.Labels != nil {
		in.Classify(schema)
	}
	return in, nil
}

// Generate asks for the model's output, whatever was asked before.
func (in *Input) Generate() { in.Labels, in.targets = nil, nil }

// Classify asks for one of the form's labels, of which there must be some.
func (in *Input) Classify(schema *Schema) {
	in.Labels, in.targets = schema.Labels, nil
	for _, t := range schema.targets {
		in.targets = append(in.targets, in.pre.Encode(t, 0))
	}
}

// Encode tokenizes text and appends </s>. If limit is positive, the result is truncated to limit
// tokens, including </s>.
func (p *Preprocessor) Encode(text string, limit int) []int32 {
	if limit > 0 {
		return tokenizer.EncodeTruncated(p.Tokenizer, text, limit)
	}
	return append(p.Tokenizer.Encode(text), p.Tokenizer.EOSID())
}

// Tokens is the number of tokens that the encoder reads of the source, </s> included.
func (in *Input) Tokens() int { return len(in.ids) }

// Query is the question behind a prompt, which may be nil.
func (in *Input) Query(p *serving.Prompt) serving.Query {
	query := serving.Query{Prompt: p, Source: in.ids, Targets: in.targets}
	if in.Labels == nil {
		query.MaxNew, query.Search = in.pre.MaxTarget, in.pre.Search
		if s := query.Search; s != nil && s.Sample && s.Seed == 0 {
			seeded := *s
			seeded.Seed = rand.Uint64()
			query.Search = &seeded
		}
	}
	return query
}
